"""Gives the samples of a piece that is cut again the captions that they had."""

from collections import defaultdict
from collections.abc import Callable, Mapping, Sequence
from functools import partial
from pathlib import Path

import pyarrow as pa
import pyarrow.compute as pc

from faceloom.building._prompts.in_writer import caption_sample
from faceloom.building._prompts.view import ClipFormat
from faceloom.curation import ledger
from faceloom.curation._cut.shared_tokens import EncodedFields
from faceloom.curation._running.writing import BlockCaptioning, CaptionFunction
from faceloom.managing.captions._by_build import BUILD_SOURCE_PREFIX
from faceloom.shards._contents.clips import ClipTable
from faceloom.shards._decisions.cuts import Row
from faceloom.shards._decisions.replaced import read_replaced
from faceloom.shards._format.ledger_columns import CUT_COLUMN
from faceloom.shards._side_tables.analysis import ClipTables
from faceloom.shards._side_tables.captions import Caption, StoredCaptions, by_clip
from faceloom.shards._side_tables.prompts import read_prompts

_OF_LANE = ("dataset", "source_key", "lane")
_COLUMNS = [*_OF_LANE, "clip_id", "t0_s", "t1_s", "stretches", "file_checksum", CUT_COLUMN]
_Known = Mapping[tuple[object, ...], Sequence[tuple[Row, Caption]]]
"""The earlier samples by :data:`_OF_LANE`, oldest first."""


def carry_captions(dataset: Path, pieces: Sequence[Row], view: ClipFormat) -> BlockCaptioning:
    """For the writers of these ``pieces``. A clip that an undo brings back has its caption in an even earlier block."""
    parts = sorted(read_replaced(dataset).recut_parts.union(row["part"] for row in pieces))
    keys = pa.array({row["source_key"] for row in pieces})
    known = defaultdict(list)
    for rows, stored in zip(
        ClipTable(dataset, parts).iter_samples(_COLUMNS), StoredCaptions(dataset).read(parts), strict=True
    ):
        captions = by_clip(stored)
        for row in rows.filter(pc.is_in(rows["source_key"], keys)).to_pylist():
            if caption := captions.get(row["clip_id"]):
                known[tuple(map(row.get, _OF_LANE))].append((_with_own_time(row), caption))
    prompts = read_prompts(dataset)
    describe = None if prompts is None else partial(caption_sample, view, prompts.caption)
    return BlockCaptioning(partial(_find_caption, known, describe), ())


def _with_own_time(row: Row) -> Row:
    """The row of a piece's first sample has the time of the whole piece."""
    own = next((each for each in row.get("stretches") or () if each["sample"] == row["clip_id"]), row)
    return row | {"t0_s": own["t0_s"], "t1_s": own["t1_s"] or own["t0_s"], "stretches": None}


def _find_caption(
    known: _Known,
    describe: CaptionFunction | None,
    decision: ledger.Decision,
    fields: EncodedFields,
    analysis: Callable[[], ClipTables],
) -> Caption | None:
    """The user's words also hold for a clip that was moved. The build's words were true of another crop and time."""
    new = _with_own_time(ledger.row(decision, None))
    earlier = reversed(known.get(tuple(map(new.get, _OF_LANE)), ()))
    middle_s = (new["t0_s"] + new["t1_s"]) / 2
    moved = None
    for old, caption in earlier:
        if old.get("file_checksum") in (None, new["file_checksum"]) and old["t0_s"] <= middle_s < old["t1_s"]:
            if old.get(CUT_COLUMN) == new.get(CUT_COLUMN):
                return caption
            if not caption.source.startswith(BUILD_SOURCE_PREFIX) and caption.source != "measured":
                moved = moved or caption
    return moved or (describe(decision, fields, analysis) if describe else None)
