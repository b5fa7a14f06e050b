"""Find the different people among the samples of a dataset.

A person is known by their name, or else by the id from clustering the faces. Unknown faces count as one person per group
that ``faceloom copies`` has found, or else per source video. All functions read the dataset's tables and none of its
shards, and raise :class:`UserError` if a table cannot be read.
"""

from collections.abc import Iterable
from itertools import islice
from pathlib import Path

import pyarrow as pa
import pyarrow.compute as pc

from faceloom.arrow.id_index import IdIndex
from faceloom.duplicates.groups import find_relations
from faceloom.shards.contents.table import SampleTable
from faceloom.shards.format.tracks import get_track_ids
from faceloom.shards.reading.skipped import SkippedSamples
from faceloom.shards.side_tables.relations import add_relation_columns
from faceloom.splits.people_needed import MAX_COUNTED_PEOPLE
from faceloom.splits.ties import name_original_sources, qualify_with_dataset

_COLUMNS = (
    "clip_id",
    "part",
    "track",
    "of_clip",
    "dataset",
    "source_key",
    "duplicate_of",
    "person_id",
    "person",
    "person_name",
)
_MAX_LOOKUP_IDS = 4096
UNKNOWN_PREFIX = "unknown:"
"""The start of the label of a person whose face has not been identified."""


def list_people(root: Path, skipped: SkippedSamples | None = None) -> set[str]:
    """Return the people in the dataset ``root``. Reading stops once at least ``MAX_COUNTED_PEOPLE`` have been found.

    Args:
        skipped: The samples to ignore. By default, these are the samples that a new training run would skip.
    """
    table = SampleTable(root)
    relations = find_relations(root)
    people: set[str] = set()
    for batch in table.iter_batches(_list_columns(table), "training" if skipped is None else "stored"):
        # A split makes validation skip nearly all samples, so unpack only the ids in this batch's blocks.
        skipped_ids = [
            sample_id
            for block in batch["part"].unique().to_pylist()
            for ids_by_block in (skipped or {}).values()
            for sample_id in ids_by_block.get(str(block), "").split()
        ]
        is_skipped = pc.is_in(batch["clip_id"], pa.array(skipped_ids, pa.string()))
        people.update(_label_people(batch, relations).filter(pc.invert(is_skipped)).drop_null().unique().to_pylist())
        if len(people) >= MAX_COUNTED_PEOPLE:
            break
    return people


def find_first_samples(root: Path, sample_ids: Iterable[str | None], max_people: int | None = None) -> dict[str, int]:
    """Map each person to the position of their first sample in ``sample_ids``. Stop after ``max_people``."""
    index, people = _index_people(root)
    remaining_ids = iter(sample_ids)
    positions: dict[str, int] = {}
    num_seen = 0

    # Each id from `sample_ids` may cost a request to the storage, so avoid reading more than necessary. A batch has one
    # id per missing person, or an eighth of the number read so far if that is more.
    while len(positions) != max_people:
        num_missing = _MAX_LOOKUP_IDS if max_people is None else max_people - len(positions)
        batch_size = min(max(num_missing, num_seen // 8), _MAX_LOOKUP_IDS)
        if not (ids := [sample_id or "" for sample_id in islice(remaining_ids, batch_size)]):
            break
        for position, person in enumerate(people.take(index.find(pa.array(ids))).to_pylist(), num_seen):
            if person and len(positions) != max_people:
                positions.setdefault(person, position)
        num_seen += len(ids)
    return positions


def _index_people(root: Path) -> tuple[IdIndex, pa.DictionaryArray]:
    """Return an index of the ids of all stored samples, and the label of the person at each of its positions."""
    table = SampleTable(root)
    relations = find_relations(root)
    id_chunks = []
    label_chunks = []
    for batch in table.iter_batches(_list_columns(table), "stored"):
        id_chunks += batch["clip_id"].chunks
        label_chunks += _label_people(batch, relations).dictionary_encode().chunks
    labels = pa.chunked_array(label_chunks, pa.dictionary(pa.int32(), pa.string()))
    return IdIndex(pa.chunked_array(id_chunks, pa.string())), labels.combine_chunks()


def _list_columns(table: SampleTable) -> list[str]:
    """Return the columns to read. An older dataset, or one whose faces were not clustered, lacks some."""
    return [name for name in _COLUMNS if name in table.schema.names]


def _label_people(rows: pa.Table, relations: pa.Table | None) -> pa.ChunkedArray:
    """Return a label for the person in each row. ``relations`` is the result of ``faceloom copies``, if there is one."""
    # A dataset that a user's program has written may have only the ids of its samples, and then names nobody.
    if "dataset" not in rows.column_names:
        rows = rows.append_column("dataset", pa.repeat("", len(rows)))
    fallback = name_original_sources(rows)
    if relations is not None:
        groups = add_relation_columns(pa.table({"clip_id": get_track_ids(rows)}), relations)["person_group"]
        fallback = pc.coalesce(groups.cast(pa.string()), fallback)
    return pc.coalesce(
        qualify_with_dataset(rows, "person_name", "person_id", "person"),
        pc.binary_join_element_wise(UNKNOWN_PREFIX, fallback, ""),
    )
