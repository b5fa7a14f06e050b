"""Find the different people among some samples of a dataset."""

from collections.abc import Container, Iterable
from pathlib import Path

import pyarrow as pa
import pyarrow.compute as pc

from faceloom.managing._splitting.ties import _qualify_with_dataset, name_sources
from faceloom.managing.relations import find_relations
from faceloom.shards._contents.table import SampleTable
from faceloom.shards._format.tracks import get_track_ids
from faceloom.shards._side_tables.relations import related

_COLUMNS = (
    "clip_id",
    "track",
    "of_clip",
    "dataset",
    "source_key",
    "duplicate_of",
    "person_id",
    "person",
    "person_name",
)
UNKNOWN_PREFIX = "unknown:"
"""The start of the label of a person whose face has not been identified."""


class SamplePeople:
    """Says who is in each sample of the dataset ``root``.

    A person is known by their name, or else by the id from clustering the faces. Unknown faces count as one person per
    group that ``faceloom copies`` has found, or else per source video.

    Raises:
        UserError: If the dataset's tables cannot be read.
    """

    def __init__(self, root: Path) -> None:
        table = SampleTable(root)
        rows = table.read([name for name in _COLUMNS if name in table.schema.names], "stored")
        fallback = name_sources(rows)
        if (relations := find_relations(root)) is not None:
            groups = related(pa.table({"clip_id": get_track_ids(rows)}), relations)["person_group"]
            fallback = pc.coalesce(groups.cast(pa.string()), fallback)
        people = pc.coalesce(
            _qualify_with_dataset(rows, "person_name", "person_id", "person"),
            pc.binary_join_element_wise(UNKNOWN_PREFIX, fallback, ""),
        )
        self._person_by_id = dict(zip(rows["clip_id"].to_pylist(), people.to_pylist(), strict=True))

    def list_people(self, skipped_ids: Container[str]) -> set[str]:
        """Return the people who have a sample that is not among ``skipped_ids``."""
        return {person for sample_id, person in self._person_by_id.items() if person and sample_id not in skipped_ids}

    def find_first_samples(self, sample_ids: Iterable[str | None], max_people: int | None = None) -> dict[str, int]:
        """Map each person to the position of their first sample in ``sample_ids``. Stop after ``max_people``."""
        positions: dict[str, int] = {}
        for position, sample_id in enumerate(sample_ids):
            if sample_id and (person := self._person_by_id.get(sample_id)):
                positions.setdefault(person, position)
            if len(positions) == max_people:
                break
        return positions
