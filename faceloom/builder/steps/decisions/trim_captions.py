"""Preserve the captions of samples whose segment is curated again because of a reviewer's trim.

Applying a trim gives all samples of the segment new ids, so their captions are found by face track and time instead. The
ledger's column ``lane`` is the number of a face track within its shot, and :data:`TRIM_COLUMN` holds the id of the trim
that made a sample, if any.
"""

from collections import defaultdict
from collections.abc import Callable, Mapping, Sequence
from functools import partial
from itertools import chain
from pathlib import Path

import pyarrow as pa
import pyarrow.compute as pc

from faceloom.captions.prompts.in_writer import caption_sample
from faceloom.captions.prompts.view import ClipFormat
from faceloom.curation import ledger
from faceloom.curation.execution.block_writer import BlockCaptioning, CaptionFunction
from faceloom.curation.extraction.shared_tokens import EncodedFields
from faceloom.record_types import RowDict
from faceloom.shards.contents.ledger_table import LedgerTable
from faceloom.shards.decisions.decisions import ReviewDecision, read_decisions
from faceloom.shards.decisions.origins import get_trim_origin, is_at_origin
from faceloom.shards.decisions.replaced import read_replaced
from faceloom.shards.format.ledger_columns import TRIM_COLUMN
from faceloom.shards.side_tables.analysis import VideoTables
from faceloom.shards.side_tables.caption_origins import BUILD_SOURCE_PREFIX
from faceloom.shards.side_tables.captions import Caption, StoredCaptions, by_clip
from faceloom.shards.side_tables.prompts import read_prompts

_FACE_TRACK_COLUMNS = ("dataset", "source_key", "lane")
"""The columns that, together with a time, identify a face track."""
_COLUMNS = [*_FACE_TRACK_COLUMNS, "clip_id", "t0_s", "t1_s", "stretches", "file_checksum", TRIM_COLUMN]
_CaptionsByFaceTrack = Mapping[tuple[object, ...], Sequence[tuple[RowDict, Caption]]]
"""The earlier samples and their captions, oldest first, keyed by the values of :data:`_FACE_TRACK_COLUMNS`."""


def carry_captions(dataset: Path, segments: Sequence[RowDict], clip_format: ClipFormat) -> BlockCaptioning:
    """Return the captioning with which the new samples of ``segments`` get the captions of the samples that they replace.

    Args:
        segments: The ledger rows of the segments that are curated again.
        clip_format: Is used to generate a caption for a sample that has no earlier one.
    """
    # Also read the blocks that earlier trims replaced. A sample that an undo brings back has its caption there.
    blocks = sorted(read_replaced(dataset).retrimmed_blocks.union(row["part"] for row in segments))
    source_keys = pa.array({row["source_key"] for row in segments})
    earlier_captions = defaultdict(list)
    for rows, stored_captions in zip(
        LedgerTable(dataset, blocks).iter_samples(_COLUMNS), StoredCaptions(dataset).read(blocks), strict=True
    ):
        captions = by_clip(stored_captions)
        for row in rows.filter(pc.is_in(rows["source_key"], source_keys)).to_pylist():
            if caption := captions.get(row["clip_id"]):
                earlier_captions[tuple(map(row.get, _FACE_TRACK_COLUMNS))].append((_with_sample_time(row), caption))

    # New captions are generated only if the dataset has saved settings for its prompts.
    prompts = read_prompts(dataset)
    describe = None if prompts is None else partial(caption_sample, clip_format, prompts.caption)

    # Undone trims are included, because earlier samples may come from them.
    trims = {decision.id: decision for decision in read_decisions(dataset) if decision.action == "cut"}

    # The empty tuple says that no block is exempt from captioning.
    return BlockCaptioning(partial(_find_caption, earlier_captions, trims, describe), ())


def _with_sample_time(row: RowDict) -> RowDict:
    """Return a copy of a sample's ledger row with the sample's own time span, and without its stretches.

    This is needed because the row of a segment's first sample has the time of the whole segment.
    """
    sample_span = next((stretch for stretch in row.get("stretches") or () if stretch["sample"] == row["clip_id"]), row)
    return row | {"t0_s": sample_span["t0_s"], "t1_s": sample_span["t1_s"] or sample_span["t0_s"], "stretches": None}


def _find_caption(
    earlier_captions: _CaptionsByFaceTrack,
    trims: Mapping[str, ReviewDecision],
    describe: CaptionFunction | None,
    decision: ledger.Decision,
    fields: EncodedFields,
    analysis: Callable[[], VideoTables],
) -> Caption | None:
    """Return the caption for a new sample, preferably one that it had under an earlier id.

    If its latest caption is the user's, that is kept wherever the sample has moved. Any other caption is kept only if
    the sample had it with the same trim, or with none, because it describes one crop and time.

    Args:
        trims: All trims by id.
        describe: Generates a caption if no earlier one applies. Without it, the result is None in that case.
        decision: The outcome of curation for the new sample, from which its ledger row is made. It is not a reviewer's.
        fields: The sample's encoded fields, for ``describe``.
        analysis: Returns the stored analysis of the sample's segment, for ``describe``.
    """
    # A sample that was copied over the trim, instead of being made again, names the stored sample in
    # ``copied_from``. Look that up by its id, because the copy may have another face track number.
    if (origin := decision.copied_from) is not None:
        for old_row, caption in chain.from_iterable(earlier_captions.values()):
            if old_row["clip_id"] == origin.clip_id:
                return caption

    new_row = _with_sample_time(ledger.make_ledger_row(decision, None))
    candidates = reversed(earlier_captions.get(tuple(map(new_row.get, _FACE_TRACK_COLUMNS)), ()))
    middle_s = (new_row["t0_s"] + new_row["t1_s"]) / 2
    is_latest = True

    # Go from the newest sample to the oldest. One that is known to come from another version of the file does not
    # count.
    for old_row, caption in candidates:
        if old_row.get("file_checksum") not in (None, new_row["file_checksum"]):
            continue
        if old_row.get(TRIM_COLUMN) == new_row.get(TRIM_COLUMN) and old_row["t0_s"] <= middle_s < old_row["t1_s"]:
            return caption

        if is_latest and _is_same_sample(old_row, new_row, trims):
            # A caption counts as the user's unless a build wrote it, or it is a ``measured`` sentence made from the
            # sample's statistics.
            if not caption.source.startswith(BUILD_SOURCE_PREFIX) and caption.source != "measured":
                return caption
            is_latest = False
    return describe(decision, fields, analysis) if describe else None


def _is_same_sample(old_row: RowDict, new_row: RowDict, trims: Mapping[str, ReviewDecision]) -> bool:
    """Return whether two rows of one face track are versions of one sample, by their origins (their spans before any
    trim).
    """

    def get_origin(row: RowDict) -> tuple[float, float]:
        trim = trims.get(row.get(TRIM_COLUMN) or "")
        return get_trim_origin(trim, row["source_key"]) if trim else (row["t0_s"], row["t1_s"])

    trim = trims.get(new_row.get(TRIM_COLUMN) or "")
    if trim is None or trim.places[0].origin_s:
        return is_at_origin(get_origin(old_row), get_origin(new_row))

    # This trim has no stored origin. Its ``others`` hold the span that the replaced sample had when the reviewer trimmed it.
    # If it has no ``others``, the new sample's own span is used instead. The old row is the same sample if it contains
    # the middle of that span.
    t0_s, t1_s = get_origin(new_row) if trim.others else (new_row["t0_s"], new_row["t1_s"])
    return bool(old_row["t0_s"] <= (t0_s + t1_s) / 2 < old_row["t1_s"])
