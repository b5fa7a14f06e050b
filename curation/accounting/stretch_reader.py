"""Read the stretches of a dataset, a few thousand ledger rows at a time.

Curation records the stretches in the ledger, but they are optional, and a repack drops them. For an entry without them,
the time span of its first sample has to be read from the sample itself, in the shard of its block, because the entry's
row has the times of the whole entry. A span that is not read from a shard is estimated.
"""

from collections.abc import Iterable, Iterator, Sequence
from contextlib import suppress
from pathlib import Path
from typing import Any

import pyarrow as pa
import pyarrow.compute as pc

from faceloom.curation.accounting.sources import SOURCE_KEY_COLUMNS, SourceBatchIndex, SourceSurvey
from faceloom.curation.accounting.table import COLUMNS, SpansByEntry, build_stretch_table, conform_ledger_columns
from faceloom.shards.contents.ledger_table import BLOCK_COLUMN, LedgerTable
from faceloom.shards.dataset import DatasetRecord, index_path, tar_path
from faceloom.shards.index import DamageError, read_field, read_index
from faceloom.shards.schema import FRAMES, decode_field

MAX_SPAN_LOOKUPS = 200
"""The maximum number of entries without ``stretches`` for which the first sample's time span is read from its shard."""


def iter_stretch_batches(
    dataset: Path, surveyed: tuple[LedgerTable, SourceBatchIndex] | None = None
) -> Iterator[pa.Table]:
    """Yield all stretches of a dataset, in tables that never split a source video. See :func:`build_stretch_table`.

    Only a few batches, and a few numbers per source, are held in memory.

    Args:
        surveyed: The opened ledger and the index of its sources, if the caller has them. Otherwise the ledger is read
            one more time to build the index.

    Raises:
        UserError: If the ledger cannot be read.
    """
    if surveyed is None:
        ledger_table = LedgerTable(dataset)
        survey = SourceSurvey()
        for batch in ledger_table.iter_batches(SOURCE_KEY_COLUMNS):
            survey.add(batch)
        surveyed = ledger_table, survey.finish()
    ledger_table, source_index = surveyed
    for _, stretches in iter_rows_and_stretches(dataset, source_index, ledger_table.iter_batches(COLUMNS)):
        yield stretches


def iter_rows_and_stretches(
    dataset: Path, source_index: SourceBatchIndex, batches: Iterable[pa.Table]
) -> Iterator[tuple[pa.Table, pa.Table]]:
    """Yield the ledger rows of whole source videos together with their stretches, for callers that read the ledger
    anyway.

    Args:
        source_index: The index that was built from the same batches.
        batches: The ledger's rows. They need the columns in :data:`COLUMNS`.
    """
    window_frames = get_window_frames(DatasetRecord.load(dataset))
    known_spans: dict[str, tuple[float, float]] = {}

    def iter_batches_and_read_spans() -> Iterator[pa.Table]:
        lookups_left = MAX_SPAN_LOOKUPS
        for batch in batches:
            if lookups_left:
                clip_ids = list_samples_without_span(batch)[:lookups_left]
                known_spans.update(read_sample_spans(dataset, batch, clip_ids, window_frames))
                lookups_left -= len(clip_ids)
            yield batch

    # A source's rows are held back until its last batch has been read, so its spans have been looked up by then.
    for rows in source_index.regroup_by_source(iter_batches_and_read_spans()):
        yield rows, build_stretch_table(rows, window_frames, known_spans)


def get_window_frames(record: DatasetRecord) -> int:
    """Return the number of frames of a full-length window in a dataset."""
    return int(record.config.get("window", {}).get("frames", FRAMES))


def list_samples_without_span(ledger: pa.Table) -> list[str]:
    """Return the ids of the kept entries for which the ledger does not say where their first sample lies."""
    rows = conform_ledger_columns(ledger)
    is_clip_without_stretches = pc.and_(pc.is_null(rows["of_clip"]), pc.is_null(rows["stretches"]))
    return list(
        rows["clip_id"].filter(pc.and_(is_clip_without_stretches, pc.equal(rows["outcome"], "kept"))).to_pylist()
    )


def read_block_sample_spans(
    dataset: Path, block: int, ledger: pa.Table, clip_ids: Sequence[str], window_frames: int
) -> SpansByEntry:
    """Read the start and end times of some samples from the shard of one block.

    A sample stores its container's timestamps, which need not start at 0. If the ledger has a further sample of the
    same entry, that reveals the offset, which is then subtracted. If the shard cannot be read, the result is
    incomplete.

    Args:
        ledger: Rows of that block.
        window_frames: The number of frames of a full-length window.
    """
    spans: dict[str, tuple[float, float]] = {}
    if not clip_ids:
        return spans
    rows = conform_ledger_columns(ledger).select(["clip_id", "of_clip", "outcome", "t0_s"])
    rows = rows.filter(pc.and_(pc.is_in(rows["of_clip"], pa.array(clip_ids)), pc.equal(rows["outcome"], "kept")))
    further_sample_by_clip = {row["of_clip"]: row for row in rows.to_pylist()}
    # If the shard is damaged, the remaining spans are later marked as estimates. `faceloom verify` reports the damage.
    with suppress(DamageError, OSError, KeyError, ValueError):
        index = read_index(index_path(dataset, block))

        def read_meta(clip_id: str) -> Any:
            return decode_field("meta.json", read_field(tar_path(dataset, block), index.entry(clip_id, "meta.json")))

        for clip_id in clip_ids:
            meta = read_meta(clip_id)
            further_sample = further_sample_by_clip.get(clip_id)

            # ``pts_s`` holds the container's timestamp of each frame of the sample.
            start_s = meta["pts_s"][0] - (
                read_meta(further_sample["clip_id"])["pts_s"][0] - further_sample["t0_s"] if further_sample else 0
            )

            # ``n_valid`` is the number of frames before padding. A sample shows at most ``FRAMES`` frames, so one that
            # has that many is taken to stand for a full-length window, which may be longer.
            spans[clip_id] = (
                start_s,
                start_s + (window_frames if meta["n_valid"] == FRAMES else meta["n_valid"]) / meta["fps"],
            )
    return spans


def read_sample_spans(dataset: Path, rows: pa.Table, clip_ids: Sequence[str], window_frames: int) -> SpansByEntry:
    """Read the start and end times of some samples from their shards, whichever blocks they are in.

    Args:
        rows: Ledger rows that include these samples, with the column :data:`BLOCK_COLUMN`.
        window_frames: The number of frames of a full-length window.
    """
    wanted_rows = rows.select(["clip_id", BLOCK_COLUMN]).filter(
        pc.is_in(rows["clip_id"], pa.array(clip_ids, pa.string()))
    )
    spans: dict[str, tuple[float, float]] = {}
    for block in pc.unique(wanted_rows[BLOCK_COLUMN]).to_pylist():
        block_clip_ids = wanted_rows["clip_id"].filter(pc.equal(wanted_rows[BLOCK_COLUMN], block)).to_pylist()
        spans |= read_block_sample_spans(
            dataset, block, rows.filter(pc.equal(rows[BLOCK_COLUMN], block)), block_clip_ids, window_frames
        )
    return spans
