"""Divide a run's manifest entries into blocks, by their number or by their duration.

A dataset's record describes its blocks with a :class:`ManifestSummary`. There, ``earlier`` has the number of entries in
each block of earlier manifests. The blocks of the latest manifest follow, with ``block_clips`` entries each or, if they
are sized by duration, with the numbers in ``sizes``. ``clips`` and ``blocks`` are the totals.
"""

from collections.abc import Iterator
from pathlib import Path

import numpy as np
from numpy.typing import NDArray

from faceloom.curation.additions import Additions
from faceloom.curation.config import CurationConfig
from faceloom.curation.ledger import find_committed_blocks, iter_block_clip_ids
from faceloom.curation.planning.segments import SplitManifest, compute_segment_s
from faceloom.shards.dataset import ManifestSummary

_TARGET_BLOCKS = 32
"""The number of blocks that a run aims for, unless the dataset is large."""
_BLOCK_SEGMENTS_RANGE = (2, 8)
"""The minimum and maximum footage per block, in segments, unless the dataset is large."""
_LARGE_BLOCKS = 256
"""A dataset that would have more blocks than this gets longer ones instead, up to :data:`_LONGEST_BLOCK_S`."""
_LONGEST_BLOCK_S = 3600
"""The most footage, in seconds, that the blocks of a large dataset are planned for."""
_FACE_TOKENS_BLOCK_FACTOR = 0.45
"""The factor on :data:`_LONGEST_BLOCK_S` if samples have face tokens. Tokens make samples larger. With this factor, a
full shard has about 1 GB with or without them, assuming as many samples per hour of footage as a build's forecast does.
"""


def count_block_segments(new_s: float, all_s: float, step_s: float, *, tokens: bool = False) -> float:
    """Return how much footage a block should hold, in segments.

    Args:
        new_s: The seconds of footage that this run processes.
        all_s: The seconds of footage in the whole dataset.
        step_s: The duration of a segment.
        tokens: Whether samples have face tokens, which makes them larger.
    """
    large_block_segments = (
        min(all_s / _LARGE_BLOCKS, _LONGEST_BLOCK_S * (_FACE_TOKENS_BLOCK_FACTOR if tokens else 1)) // step_s
    )
    return (
        large_block_segments
        if _is_large_dataset(all_s, step_s)
        else float(np.clip(new_s / step_s // _TARGET_BLOCKS, *_BLOCK_SEGMENTS_RANGE))
    )


def _is_large_dataset(all_s: float, step_s: float) -> bool:
    """Return whether ``all_s`` seconds of footage are enough for blocks of more than a few segments of ``step_s`` seconds."""
    return min(all_s / _LARGE_BLOCKS, _LONGEST_BLOCK_S) // step_s > _BLOCK_SEGMENTS_RANGE[1]


def _plan_block_sizes(
    seconds: NDArray[np.float64], max_videos: int, step_s: float, all_s: float = 0.0, *, tokens: bool = False
) -> Iterator[int]:
    """Yield the number of entries in each block, so that blocks hold similar amounts of footage.

    Args:
        seconds: The duration of each entry, ``[N]``.
        max_videos: The maximum number of entries per block.
        step_s: The duration of a segment.
        all_s: The seconds of footage in the whole dataset. With the default, the dataset does not count as large.
        tokens: Whether samples have face tokens, which makes them larger.
    """
    segments_per_block = count_block_segments(float(seconds.sum()), all_s, step_s, tokens=tokens)
    ends_s = np.concatenate([[0.0], seconds.cumsum()])
    start = 0
    while start < len(seconds):
        # Count the entries that fit into the block, which may exceed its target by half a segment.
        num_fitting = (
            int(np.searchsorted(ends_s, ends_s[start] + (segments_per_block + 0.5) * step_s, "right")) - 1 - start
        )
        yield (size := min(max(num_fitting, 1), max_videos))
        start += size


MAX_BLOCK_ENTRIES = 256
"""The largest number of entries per block that is chosen automatically."""


def choose_block_size(clips: int) -> int:
    """Return the default number of entries per block: a 32nd of the number in the manifest, but between 8 and 256."""
    return min(MAX_BLOCK_ENTRIES, max(8, clips // 32))


def map_block_sizes(summary: ManifestSummary) -> dict[int, int]:
    """Return the number of entries in each block of the latest manifest, by block number."""
    clips_per_block = summary.block_clips
    uniform_sizes = (
        min(clips_per_block, num_remaining)
        for num_remaining in range(summary.clips - sum(summary.earlier), 0, -clips_per_block)
    )
    return dict(enumerate(summary.sizes or uniform_sizes, len(summary.earlier)))


def get_new_clip_seconds(segments: SplitManifest, new_clips: Additions | None) -> NDArray[np.float64]:
    """Return the durations of the entries in this manifest's blocks: the new entries, or all of them without additions."""
    return segments.seconds if new_clips is None or new_clips.is_new is None else segments.seconds[new_clips.is_new]


def size_blocks_by_duration(
    summary: ManifestSummary,
    segments: SplitManifest,
    new_clips: Additions | None,
    config: CurationConfig,
    requested_block_clips: int,
    out: Path,
) -> ManifestSummary:
    """Return ``summary`` with block sizes that suit the durations of the entries and the size of the dataset.

    Args:
        requested_block_clips: The user's ``run.block_clips``, or 0 if it is chosen automatically.
        out: The dataset folder. The longer blocks of a large dataset are used only if they match its committed blocks.
    """
    seconds = get_new_clip_seconds(segments, new_clips)
    total_s = float(segments.seconds.sum())
    segment_s = compute_segment_s(config)
    has_face_tokens = config.face.encoder != "none"
    if _is_large_dataset(total_s, segment_s):
        # A block size that was chosen while the dataset was small does not limit it once it has grown large.
        max_clips = requested_block_clips or max(summary.block_clips, MAX_BLOCK_ENTRIES)
        large_summary = _set_block_sizes(
            summary, tuple(_plan_block_sizes(seconds, max_clips, segment_s, total_s, tokens=has_face_tokens))
        )
        if _matches_committed_blocks(large_summary, out):
            return large_summary
    return _set_block_sizes(summary, tuple(_plan_block_sizes(seconds, summary.block_clips, segment_s)))


def _set_block_sizes(summary: ManifestSummary, sizes: tuple[int, ...]) -> ManifestSummary:
    """Return ``summary`` with these block sizes, or unchanged if its ``block_clips`` already implies them."""
    if all(size == summary.block_clips for size in sizes[:-1]) and sum(sizes[-1:]) <= summary.block_clips:
        return summary
    return summary.model_copy(update={"sizes": sizes, "blocks": len(summary.earlier) + len(sizes)})


def _matches_committed_blocks(summary: ManifestSummary, out: Path) -> bool:
    """Return whether the committed blocks of the latest manifest have the sizes that ``summary`` lists.

    They may not if the record was deleted, so that the sizes had to be planned again.
    """
    committed_blocks = [
        block for block in sorted(find_committed_blocks(out, summary.blocks)) if block >= len(summary.earlier)
    ]
    row_counts = map(len, iter_block_clip_ids(out, committed_blocks))
    return all(count == summary.block_rows(block) for block, count in zip(committed_blocks, row_counts, strict=True))


def reset_block_sizes(summary: ManifestSummary) -> ManifestSummary:
    """Return ``summary`` as it would be if its latest manifest were divided into blocks of ``block_clips`` entries."""
    if not summary.sizes:
        return summary
    return ManifestSummary.of(summary.sha256, sum(summary.sizes), summary.block_clips, summary.earlier)
