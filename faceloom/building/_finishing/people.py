"""The step of a build that sorts faces into people, and what it says of them."""

from collections.abc import Sequence
from pathlib import Path

import pyarrow.compute as pc

from faceloom.host._commands import quote_path
from faceloom.host._plural import pluralize
from faceloom.managing._copies.renaming import SourceRenaming
from faceloom.shards._decisions.replaced import read_replaced
from faceloom.shards._format.photos import PHOTO_DURATION_S
from faceloom.shards._side_tables.people import read_people
from faceloom.shards._side_tables.sides import add_split_sides, hash_ids, read_split_sides
from faceloom.shards.dataset import DatasetRecord


def run_people_step(dataset: Path, command: str, reused: Sequence[Path]) -> list[str]:
    """Find the people in ``dataset``, if its settings ask for that. Returns a line if there are any."""
    from faceloom.managing._people.run import find_people  # imports SciPy

    for origin in reused:
        _inherit_sides(dataset, origin, command)
    columns = ["clip_id", "person", "track", "t1_s"]
    people = read_replaced(dataset).drop_replaced(find_people(dataset, command, reused, columns))
    if not len(people):
        return []
    found = pluralize(len(people["person"].unique()), "person", "people", grouped=True)
    if pc.max(people["t1_s"]).as_py() != PHOTO_DURATION_S:  # photos give no samples
        sampled = people["person"].filter(people["track"].is_valid())
        found += f", {len(sampled.unique()):,} with samples"
    return [f"found {found}; to list them: faceloom people {quote_path(dataset)}"]


def _inherit_sides(dataset: Path, reused: Path, command: str) -> None:
    """People inherit their sides with their ids."""
    from faceloom.managing._people.overwritten import COLUMNS, find_overwritten_lanes
    from faceloom.managing._people.run import get_max_distance

    if len(sides := read_split_sides(reused)):
        people = read_people(reused, [*COLUMNS, "track"])
        gone = hash_ids(
            people["track"]
            .filter(
                find_overwritten_lanes(
                    SourceRenaming(reused, dataset), people, get_max_distance(DatasetRecord.load(dataset).config)
                )
            )
            .combine_chunks()
        )
        add_split_sides(dataset, sides.filter(pc.invert(pc.is_in(sides["key"], gone))), command)
