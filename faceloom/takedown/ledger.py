"""Read the ledger in the form that a takedown needs."""

from pathlib import Path

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc

from faceloom.arrow.changed_columns import with_columns
from faceloom.host.messages.commands import quote_path
from faceloom.shards.catalogue.ledger_reader import read_ledger_blocks, read_ledger_files
from faceloom.shards.dataset import ledger_path
from faceloom.shards.decisions.replaced import ReplacedRows
from faceloom.shards.format.source_identity import strip_audio_checksums
from faceloom.shards.format.tracks import get_track_ids
from faceloom.shards.side_tables.people import make_face_track_keys, read_people
from faceloom.shards.side_tables.sources import MovedSources
from faceloom.takedown.migrations import add_stored_checksums
from faceloom.takedown.rows import join_columns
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
