"""Reads the stretches of a dataset, a few thousand rows of its ledger at a time."""

from collections.abc import Iterable, Iterator, Sequence
from contextlib import suppress
from pathlib import Path
from typing import Any

import pyarrow as pa
import pyarrow.compute as pc

from faceloom.curation._time.sources import SOURCE_KEY_COLUMNS, SourceBatchIndex, SourceSurvey
from faceloom.curation._time.table import COLUMNS, SpansByClip, build_stretch_table, conform_ledger_columns
from faceloom.shards._contents.clips import PART_COLUMN, ClipTable
from faceloom.shards.dataset import DatasetRecord, index_path, tar_path
from faceloom.shards.index import DamageError, read_field, read_index
from faceloom.shards.schema import FRAMES, decode_field

MAX_SPAN_LOOKUPS = 200
"""For so many clips without ``stretches``, the place of the first sample is read from its shard."""


def iter_stretch_batches(
    dataset: Path, surveyed: tuple[ClipTable, SourceBatchIndex] | None = None
) -> Iterator[pa.Table]:
    """All stretches of ``dataset``, in tables that each have whole sources; see :func:`build_stretch_table`.

    The ledger is read twice, or once if its sources were ``surveyed`` already. Memory holds a few batches, and a few numbers
    per source. Raises :class:`UserError` if the ledger cannot be read.
    """
    if surveyed is None:
        clip_table = ClipTable(dataset)
        survey = SourceSurvey()
        for batch in clip_table.iter_batches(SOURCE_KEY_COLUMNS):
            survey.add(batch)
        surveyed = clip_table, survey.finish()
    clip_table, sources = surveyed
    for _, stretches in iter_rows_and_stretches(dataset, sources, clip_table.iter_batches(COLUMNS)):
        yield stretches


def iter_rows_and_stretches(
    dataset: Path, sources: SourceBatchIndex, batches: Iterable[pa.Table]
) -> Iterator[tuple[pa.Table, pa.Table]]:
    """Like :func:`iter_stretch_batches`, for callers that read the ledger anyway: rows of whole sources, and their stretches.

    ``batches`` need the :data:`COLUMNS`.
    """
    frames = get_window_frames(DatasetRecord.load(dataset))
    placed: dict[str, tuple[float, float]] = {}

    def looked_up() -> Iterator[pa.Table]:
        left = MAX_SPAN_LOOKUPS
        for batch in batches:
            if left:
                clips = list_clips_without_span(batch)[:left]
                placed.update(read_sample_spans(dataset, batch, clips, frames))
                left -= len(clips)
            yield batch

    for rows in sources.regroup_by_source(looked_up()):
        yield rows, build_stretch_table(rows, frames, placed)


def get_window_frames(record: DatasetRecord) -> int:
    """The frames of a whole window in the dataset of ``record``."""
    return int(record.config.get("window", {}).get("frames", FRAMES))


def list_clips_without_span(ledger: pa.Table) -> list[str]:
    """The ids of the kept clips for which ``ledger`` does not say where their first sample lies."""
    rows = conform_ledger_columns(ledger)
    own = pc.and_(pc.is_null(rows["of_clip"]), pc.is_null(rows["stretches"]))
    return list(rows["clip_id"].filter(pc.and_(own, pc.equal(rows["outcome"], "kept"))).to_pylist())


def read_part_sample_spans(
    dataset: Path, part: int, ledger: pa.Table, clips: Sequence[str], frames: int
) -> SpansByClip:
    """The spans of the samples ``clips`` of ``part``, as far as its shard can be read. A whole window has ``frames``.

    A sample has the times of its container, which need not begin at 0. A further window in ``ledger`` tells the difference.
    """
    spans: dict[str, tuple[float, float]] = {}
    if not clips:
        return spans
    rows = conform_ledger_columns(ledger).select(["clip_id", "of_clip", "outcome", "t0_s"])
    rows = rows.filter(pc.and_(pc.is_in(rows["of_clip"], pa.array(clips)), pc.equal(rows["outcome"], "kept")))
    further = {row["of_clip"]: row for row in rows.to_pylist()}
    # After damage, the other spans are marked as estimates; `faceloom verify` names it.
    with suppress(DamageError, OSError, KeyError, ValueError):
        index = read_index(index_path(dataset, part))

        def meta_of(clip_id: str) -> Any:
            return decode_field("meta.json", read_field(tar_path(dataset, part), index.entry(clip_id, "meta.json")))

        for clip_id in clips:
            meta, other = meta_of(clip_id), further.get(clip_id)
            start_s = meta["pts_s"][0] - (meta_of(other["clip_id"])["pts_s"][0] - other["t0_s"] if other else 0)
            spans[clip_id] = start_s, start_s + (frames if meta["n_valid"] == FRAMES else meta["n_valid"]) / meta["fps"]
    return spans


def read_sample_spans(dataset: Path, rows: pa.Table, clips: Sequence[str], frames: int) -> SpansByClip:
    """:func:`read_part_sample_spans` of ``clips`` in any parts. ``rows`` of the ledger have them, and the column ``PART``."""
    own = rows.select(["clip_id", PART_COLUMN]).filter(pc.is_in(rows["clip_id"], pa.array(clips, pa.string())))
    spans: dict[str, tuple[float, float]] = {}
    for part in pc.unique(own[PART_COLUMN]).to_pylist():
        ids = own["clip_id"].filter(pc.equal(own[PART_COLUMN], part)).to_pylist()
        spans |= read_part_sample_spans(dataset, part, rows.filter(pc.equal(rows[PART_COLUMN], part)), ids, frames)
    return spans
