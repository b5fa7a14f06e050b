"""Draw a random subset of a dataset's videos to stand for all of it. The seed is fixed, so the subset is reproducible.

The videos are returned as their ledger rows.
"""

import math
from collections.abc import Sequence
from pathlib import Path

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc

from faceloom.audit.prediction.block import COLUMNS
from faceloom.curation.ledger import manifest_rows
from faceloom.shards.contents.ledger_table import LedgerTable

_MIN_DRAW_POINTS = 32
"""The minimum number of places from which footage is drawn, unless fewer videos are wanted.

Each place can cost reading and checking the whole stored analysis of a block.
"""
_MAX_SURVEYED_BLOCKS = 1024
"""In a larger dataset, the durations of this many blocks are read to estimate the total."""


def pick_random_videos(dataset: Path, blocks: Sequence[int], max_footage_s: float) -> tuple[dict[int, pa.Table], float]:
    """Draw videos with about ``max_footage_s`` of footage from all over a dataset, or all videos if there is no more
    than that.

    The footage is divided into equal strata. A random point in each selects a block, from which random videos are
    taken. All videos therefore have about the same chance.

    Returns:
        The ledger rows of the videos by block, and how many times as much footage all ``blocks`` have.
    """
    rng = np.random.default_rng(0)

    # Estimate the total duration from a subset of the blocks. Read all blocks if the subset has too little footage.
    surveyed_blocks = list(blocks)
    if len(blocks) > _MAX_SURVEYED_BLOCKS:
        surveyed_blocks = [
            blocks[int(index)] for index in _draw_stratified_points(rng, _MAX_SURVEYED_BLOCKS, len(blocks))
        ]
        surveyed_blocks = list(dict.fromkeys(surveyed_blocks))
    durations_by_block = _read_video_rows(dataset, surveyed_blocks, ["of_clip"])
    if (
        len(surveyed_blocks) < len(blocks)
        and sum(map(sum_video_seconds, durations_by_block.values())) < 4 * max_footage_s
    ):
        durations_by_block = _read_video_rows(dataset, surveyed_blocks := list(blocks), ["of_clip"])
    block_durations_s = np.array(list(map(sum_video_seconds, durations_by_block.values())))
    total_s = float(block_durations_s.sum()) * len(blocks) / max(len(surveyed_blocks), 1)
    if total_s <= max_footage_s:
        return _read_video_rows(dataset, blocks), 1.0

    mean_video_s = block_durations_s.sum() / sum(
        pc.count(rows["duration_s"]).as_py() for rows in durations_by_block.values()
    )
    # Use enough points that no block is asked for more footage than it has, but so few that each gives at least a
    # video. With the factor 4, a point stands for at most a quarter of an average block, unless that is less than a
    # video.
    num_points = math.ceil(
        min(max(_MIN_DRAW_POINTS, 4 * max_footage_s * len(blocks) / total_s), max_footage_s / mean_video_s)
    )

    # Lay the blocks end to end, and count the points that fall into each. Every point stands for an equal share of the
    # wanted footage, which gives the fraction to take from its block.
    points_per_block = np.bincount(
        block_durations_s.cumsum().searchsorted(
            _draw_stratified_points(rng, num_points, block_durations_s.sum()), "right"
        )
    )
    fraction_by_block = {
        surveyed_blocks[index]: points_per_block[index] * max_footage_s / num_points / block_durations_s[index]
        for index in np.flatnonzero(points_per_block)
    }

    videos_by_block = {}
    for block, rows in _read_video_rows(dataset, list(fraction_by_block)).items():
        timed_rows = rows.filter(pc.greater(rows["duration_s"], 0))

        # Adding a random number rounds up or down at random, so that the expected count is right.
        num_videos = max(1, int(fraction_by_block[block] * len(timed_rows) + rng.random()))
        videos_by_block[block] = timed_rows.take(np.sort(rng.permutation(len(timed_rows))[:num_videos]))
    return videos_by_block, round(total_s / sum(map(sum_video_seconds, videos_by_block.values())), 9)


def pick_random_blocks(dataset: Path, blocks: Sequence[int], max_footage_s: float) -> dict[int, pa.Table]:
    """Return all videos of random blocks, by block, until they have at least ``max_footage_s`` of footage or none are left.

    This reads few blocks, which is all that the suggestions in a build's report can afford.
    """
    videos_by_block = {}
    seconds = 0.0
    shuffled_table = LedgerTable(dataset, np.random.default_rng(0).permutation(blocks).tolist())
    for block, rows in shuffled_table.iter_blocks([*COLUMNS, "duration_s"]):
        if seconds >= max_footage_s:
            break
        videos_by_block[block] = manifest_rows(rows)
        seconds += sum_video_seconds(videos_by_block[block])
    return videos_by_block


def sum_video_seconds(clips: pa.Table) -> float:
    """Return the total duration of some ledger rows. Unknown durations count as 0."""
    return float(np.nansum(np.asarray(clips["duration_s"], np.float64)))


def _draw_stratified_points(rng: np.random.Generator, count: int, length: float) -> np.ndarray:
    """Divide the range from 0 to ``length`` into ``count`` equal intervals, and return a random point in each."""
    return (np.arange(count) + rng.random(count)) * length / count


def _read_video_rows(dataset: Path, blocks: Sequence[int], columns: Sequence[str] = COLUMNS) -> dict[int, pa.Table]:
    """Read each video's own ledger row, with ``columns`` and ``duration_s``, and return the rows by block."""
    # `manifest_rows` drops the rows of a video's additional samples, which it recognises by the column `of_clip`.
    return {
        block: manifest_rows(rows) for block, rows in LedgerTable(dataset, blocks).iter_blocks([*columns, "duration_s"])
    }
