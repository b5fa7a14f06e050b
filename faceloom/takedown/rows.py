"""Read the ledger in the form that a takedown needs, and compute boolean masks of its rows."""

from collections.abc import Collection
from pathlib import Path

import numpy as np
import numpy.typing as npt
import pyarrow as pa
import pyarrow.compute as pc

from faceloom.arrow.changed_columns import with_columns
from faceloom.arrow.nulls import null_unless, null_where
from faceloom.duplicates.groups import get_entry_ids
from faceloom.host.messages.commands import quote_path
from faceloom.shards.catalogue.ledger_reader import read_ledger_blocks, read_ledger_files
from faceloom.shards.dataset import ledger_path
from faceloom.shards.decisions.replaced import ReplacedRows
from faceloom.shards.format.source_identity import strip_audio_checksums
from faceloom.shards.format.tracks import get_track_ids
from faceloom.shards.side_tables.people import make_face_track_keys, read_people
from faceloom.shards.side_tables.sources import MovedSources
from faceloom.shards.side_tables.stored_checksums import read_stored_checksums
from faceloom.takedown.survey import TakedownSurvey

_COLUMNS = {
    name: pa.string()
    for name in (
        *("clip_id", "of_clip", "dataset", "source_key", "path", "duplicate_of", "person_id", "licence", "outcome"),
        *("may_show", "track", "revision", "file_checksum", "rule"),
    )
} | dict.fromkeys(("t0_s", "t1_s"), pa.float64())
"""The ledger columns that a takedown reads, with their types."""


def read_ledger(dataset_index: int, survey: TakedownSurvey) -> pa.Table:
    """Read the columns that a takedown needs from one dataset's ledger. Missing columns are filled with nulls.

    ``file_checksum`` is that of the video alone, without a separate audio file. These columns are added:

    - ``root``: ``dataset_index``, which tells the datasets apart when their ledgers are concatenated.
    - ``part``: the number of the row's block.
    - ``path_now``: the present path of the source, which may have moved.
    - ``replaced``: whether the row no longer counts, because its entry was processed again or left the manifest.
    - ``lane_name`` and ``lane_start``: traits by which the row's track is recognised in other datasets.

    Args:
        survey: The state of the dataset's files. Its ``committed`` blocks have a fragment. The ``unchanged`` ones among
            them are trusted, because their fragment is no newer than the record, or a run has added them since.
    """
    root = survey.root
    remedy = f"to see what is damaged, run: faceloom verify {quote_path(survey.root)}"
    unchanged_fragments = read_ledger_blocks(root, sorted(survey.unchanged), list(_COLUMNS), remedy)
    # Read the other fragments from their own files, because the catalogue would hide rows that somebody has put back.
    paths = [ledger_path(root, block) for block in sorted(survey.committed - survey.unchanged)]
    changed_fragments = read_ledger_files(paths, list(_COLUMNS), remedy)

    tables = []
    for block in sorted(survey.committed):
        table = next(unchanged_fragments if block in survey.unchanged else changed_fragments)
        for name in _COLUMNS.keys() - set(table.column_names):
            table = table.append_column(name, pa.nulls(len(table), _COLUMNS[name]))
        table = table.select(list(_COLUMNS)).cast(pa.schema(_COLUMNS.items()))
        tables.append(table.append_column("part", pa.array(np.full(len(table), block))))
    ledger = pa.concat_tables([pa.schema([*_COLUMNS.items(), ("part", pa.int64())]).empty_table(), *tables])

    ledger = with_columns(ledger, file_checksum=strip_audio_checksums(ledger["file_checksum"]))
    ledger = ledger.append_column("path_now", MovedSources(root).update_paths(ledger)["path"])
    ledger = ledger.append_column("replaced", [ReplacedRows(root, survey.record.in_work(root)).is_replaced(ledger)])
    ledger = ledger.append_column("root", pa.array(np.full(len(ledger), dataset_index)))
    return add_stored_checksums(
        _add_face_track_columns(root, ledger), dataset_index, survey, survey.committed - survey.unchanged
    )


def _add_face_track_columns(root: Path, ledger: pa.Table) -> pa.Table:
    """Return ``ledger`` with the columns ``lane_name`` and ``lane_start``, which are null if a row's face track is unknown.

    ``lane_start`` joins the face track's number and its start time, rounded to the nearest second. ``lane_name`` is
    made of its source, start time and face box. Both come from ``people.parquet``, which has a row for each face track.
    """
    people = read_people(root, ["dataset", "source_key", "lane", "t0_s", "face", "track"])
    starts = join_columns(with_columns(people, t0_s=pc.round(people["t0_s"])), "lane", "t0_s")
    face_track_indices = pc.index_in(get_track_ids(ledger), people["track"].combine_chunks())
    return with_columns(
        ledger,
        lane_name=make_face_track_keys(people).take(face_track_indices),
        lane_start=starts.take(face_track_indices),
    )


def add_stored_checksums(
    ledger: pa.Table, dataset_index: int, survey: TakedownSurvey, blocks: Collection[int]
) -> pa.Table:
    """Return ``ledger`` with ``file_checksum`` filled in from the analysis, which is the only place where older
    versions stored it.

    Args:
        dataset_index: The value of ``root`` in the rows of the surveyed dataset. Other rows do not change.
        blocks: The blocks to fill in. Those that already have a checksum in the ledger are skipped, as are those
            without an analysis.
    """
    checksums = ledger["file_checksum"]
    in_dataset = pc.equal(ledger["root"], dataset_index)
    newer_blocks = ledger["part"].filter(pc.and_(in_dataset, checksums.is_valid())).unique().to_pylist()
    if not (older_blocks := sorted(set(blocks).intersection(survey.records).difference(newer_blocks))):
        return ledger
    stored_rows = read_stored_checksums(survey.root, older_blocks)
    stored_checksums = strip_audio_checksums(stored_rows["source"]).take(
        pc.index_in(get_entry_ids(ledger), stored_rows["clip_id"])
    )
    return with_columns(ledger, file_checksum=pc.coalesce(checksums, null_unless(in_dataset, stored_checksums)))


def mask_equal(column: pa.ChunkedArray, name: str) -> npt.NDArray[np.bool_]:
    """Return a mask of the entries of ``column`` that equal ``name``. Nulls do not match."""
    return np.asarray(pc.fill_null(pc.equal(column, name), False).to_numpy(), bool)


def qualify_names(ledger: pa.Table, column: str) -> pa.ChunkedArray:
    """Return the values of ``column`` as ``DATASET/NAME``, using each row's ``dataset``. Null and empty names give null."""
    return pc.binary_join_element_wise(ledger["dataset"], null_where(pc.equal(ledger[column], ""), ledger[column]), "/")


def mask_same_id(ids: pa.Array, rows: npt.NDArray[np.bool_]) -> npt.NDArray[np.bool_]:
    """Expand the mask ``rows`` to all rows that have the same value in ``ids`` as one of them. Null matches null."""
    return np.asarray(pc.is_in(ids, ids.filter(pa.array(rows))).to_numpy(zero_copy_only=False), bool)


def mask_kept(rows: pa.Table) -> npt.NDArray[np.bool_]:
    """Return a mask of the ledger rows that have a sample, which are those with the outcome ``kept``."""
    return mask_equal(rows["outcome"], "kept")


def join_columns(rows: pa.Table, *columns: str) -> pa.ChunkedArray:
    """Join each row's values in ``columns`` into one string, for use as a compound key. A null counts as an empty string."""
    return pc.binary_join_element_wise(*(rows[name].cast(pa.string()).fill_null("") for name in columns), "\0")
