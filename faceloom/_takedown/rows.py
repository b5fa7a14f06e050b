"""The ledger as a takedown reads it, and masks of its rows."""

from collections.abc import Collection
from pathlib import Path

import numpy as np
import numpy.typing as npt
import pyarrow as pa
import pyarrow.compute as pc

from faceloom._arrow.changed_columns import with_columns
from faceloom._arrow.nulls import null_unless, null_where
from faceloom._takedown.survey import TakedownSurvey
from faceloom.host._commands import quote_path
from faceloom.managing.relations import clip_of
from faceloom.shards._decisions.replaced import ReplacedRows
from faceloom.shards._format.ledger_reading import read_ledger_files, read_ledger_parts
from faceloom.shards._format.tracks import get_track_ids
from faceloom.shards._side_tables.people import make_lane_keys, read_people
from faceloom.shards._side_tables.sources import MovedSources, strip_audio_checksums
from faceloom.shards._side_tables.stored_checksums import read_stored_checksums
from faceloom.shards.dataset import ledger_path

_COLUMNS = {
    name: pa.string()
    for name in (
        *("clip_id", "of_clip", "dataset", "source_key", "path", "duplicate_of", "person_id", "licence", "outcome"),
        *("may_show", "track", "revision", "file_checksum", "rule"),
    )
} | dict.fromkeys(("t0_s", "t1_s"), pa.float64())


def read_ledger(number: int, survey: TakedownSurvey) -> pa.Table:
    """What is needed of a ledger, with the dataset's ``number`` as ``root``, ``part``, ``path_now`` and ``replaced``."""
    root = survey.root
    remedy = f"see what is damaged: faceloom verify {quote_path(survey.root)}"
    listed = read_ledger_parts(root, sorted(survey.unchanged), list(_COLUMNS), remedy)
    # The catalogue would hide what somebody has put back.
    paths = [ledger_path(root, part) for part in sorted(survey.committed - survey.unchanged)]
    changed = read_ledger_files(paths, list(_COLUMNS), remedy)
    tables = []
    for part in sorted(survey.committed):
        table = next(listed if part in survey.unchanged else changed)
        for name in _COLUMNS.keys() - set(table.column_names):
            table = table.append_column(name, pa.nulls(len(table), _COLUMNS[name]))
        table = table.select(list(_COLUMNS)).cast(pa.schema(_COLUMNS.items()))
        tables.append(table.append_column("part", pa.array(np.full(len(table), part))))
    ledger = pa.concat_tables([pa.schema([*_COLUMNS.items(), ("part", pa.int64())]).empty_table(), *tables])
    ledger = with_columns(ledger, file_checksum=strip_audio_checksums(ledger["file_checksum"]))
    ledger = ledger.append_column("path_now", MovedSources(root).update_paths(ledger)["path"])
    ledger = ledger.append_column("replaced", [ReplacedRows(root, survey.record.in_work(root)).is_replaced(ledger)])
    ledger = ledger.append_column("root", pa.array(np.full(len(ledger), number)))
    return add_stored_checksums(_add_lanes(root, ledger), number, survey, survey.committed - survey.unchanged)


def _add_lanes(root: Path, ledger: pa.Table) -> pa.Table:
    """``ledger`` with the ``lane_name`` of each track, and its ``lane_start``: its number, and the nearest second."""
    people = read_people(root, ["dataset", "source_key", "lane", "t0_s", "face", "track"])
    starts = join_columns(with_columns(people, t0_s=pc.round(people["t0_s"])), "lane", "t0_s")
    at = pc.index_in(get_track_ids(ledger), people["track"].combine_chunks())
    return with_columns(ledger, lane_name=make_lane_keys(people).take(at), lane_start=starts.take(at))


def add_stored_checksums(ledger: pa.Table, number: int, survey: TakedownSurvey, parts: Collection[int]) -> pa.Table:
    """``ledger`` with the checksums that older versions stored only in the analysis, for some ``parts`` of one dataset."""
    checksums = ledger["file_checksum"]
    own = pc.equal(ledger["root"], number)
    newer = ledger["part"].filter(pc.and_(own, checksums.is_valid())).unique().to_pylist()
    if not (older := sorted(set(parts).intersection(survey.records).difference(newer))):
        return ledger
    stored = read_stored_checksums(survey.root, older)
    found = strip_audio_checksums(stored["source"]).take(pc.index_in(clip_of(ledger), stored["clip_id"]))
    return with_columns(ledger, file_checksum=pc.coalesce(checksums, null_unless(own, found)))


def mask_equal(column: pa.ChunkedArray, name: str) -> npt.NDArray[np.bool_]:
    """The rows that have this ``name``."""
    return np.asarray(pc.fill_null(pc.equal(column, name), False).to_numpy(), bool)


def qualify_names(ledger: pa.Table, column: str) -> pa.ChunkedArray:
    """The names of a column, each with its dataset before it; null where there is none."""
    return pc.binary_join_element_wise(ledger["dataset"], null_where(pc.equal(ledger[column], ""), ledger[column]), "/")


def mask_same_id(ids: pa.Array, rows: npt.NDArray[np.bool_]) -> npt.NDArray[np.bool_]:
    """The rows that have the id of one of ``rows``."""
    return np.asarray(pc.is_in(ids, ids.filter(pa.array(rows))).to_numpy(zero_copy_only=False), bool)


def mask_kept(rows: pa.Table) -> npt.NDArray[np.bool_]:
    """The rows with a sample."""
    return mask_equal(rows["outcome"], "kept")


def join_columns(rows: pa.Table, *columns: str) -> pa.ChunkedArray:
    """One text for the values of each row in these ``columns``."""
    return pc.binary_join_element_wise(*(rows[name].cast(pa.string()).fill_null("") for name in columns), "\0")
