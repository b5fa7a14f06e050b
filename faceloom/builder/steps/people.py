"""The step of a build that clusters faces by identity, and the line that it prints.

The *sides* record who was held out of earlier train/validation splits, and who was trained on. Their ``key`` is the
hashed id of a face track or a person.
"""

from collections.abc import Sequence
from pathlib import Path

import pyarrow.compute as pc

from faceloom.builder.display import format_summary_line
from faceloom.duplicates.renamed_sources import SourceRenaming
from faceloom.host.messages.commands import format_command
from faceloom.people.state import get_max_distance
from faceloom.people.step import find_people
from faceloom.shards.dataset import DatasetRecord
from faceloom.shards.decisions.replaced import read_replaced
from faceloom.shards.format.photos import PHOTO_DURATION_S
from faceloom.shards.side_tables.people import read_people
from faceloom.shards.side_tables.sides import add_split_sides, hash_ids, read_split_sides


def run_people_step(dataset: Path, command: str, reused: Sequence[Path]) -> list[str]:
    """Cluster the faces in ``dataset`` if its settings ask for that, and return a line on the people if there are any.

    Args:
        command: The name of the command, which is recorded while it locks the dataset.
        reused: The datasets of ``--reuse``, whose person ids and sides are inherited.
    """
    for origin in reused:
        _inherit_sides(dataset, origin, command)

    # The table has one row per face track. Its ``track``, the id of its first sample, is null if it has none. An entry
    # that was curated again has *replaced* its old rows, which must not be counted.
    columns = ["clip_id", "person", "track", "t1_s"]
    people = read_replaced(dataset).drop_replaced(find_people(dataset, command, reused, columns))
    if not len(people):
        return []
    summary = f"{len(people['person'].unique()):,} found"
    # Skip this count if there are only photos, which give no samples. A photo's face track always ends at this tiny
    # duration.
    if pc.max(people["t1_s"]).as_py() != PHOTO_DURATION_S:
        people_with_samples = people["person"].filter(people["track"].is_valid())
        summary += f", {len(people_with_samples.unique()):,} with samples"
    return [format_summary_line("People", f"{summary}. To list them, run: {format_command('people', dataset)}")]


def _inherit_sides(dataset: Path, reused: Path, command: str) -> None:
    """Copy the sides of the dataset ``reused`` to ``dataset``, whose people and tracks inherit its ids.

    Tracks whose files were overwritten with footage of other people are skipped, because their ids now mean somebody
    else.
    """
    from faceloom.people.overwritten import COLUMNS, find_overwritten_face_tracks

    if len(sides := read_split_sides(reused)):
        people = read_people(reused, [*COLUMNS, "track"])

        # ``SourceRenaming`` matches the videos of the two datasets. The last argument is the largest distance between
        # face embeddings that still counts as one person.
        overwritten_keys = hash_ids(
            people["track"]
            .filter(
                find_overwritten_face_tracks(
                    SourceRenaming(reused, dataset), people, get_max_distance(DatasetRecord.load(dataset).config)
                )
            )
            .combine_chunks()
        )
        add_split_sides(dataset, sides.filter(pc.invert(pc.is_in(sides["key"], overwritten_keys))), command)
