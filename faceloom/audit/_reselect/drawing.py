"""Draws some footage from all over a dataset, the same every time."""

import math
from collections.abc import Sequence
from pathlib import Path

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc

from faceloom.audit._reselect.block import COLUMNS
from faceloom.curation.ledger import manifest_rows
from faceloom.shards._contents.clips import ClipTable

_PLACES = 32
"""The footage comes from at least so many. Each costs reading and checking the whole analysis of a block."""
_MOST_SURVEYED = 1024
"""The lengths of so many blocks stand for all."""


def pick_random_clips(dataset: Path, parts: Sequence[int], most_s: float) -> tuple[dict[int, pa.Table], float]:
    """By part, clips with about ``most_s`` of footage, and how many times as much all ``parts`` have.

    Each equal share of the footage gives random clips of one block, so all clips have about the same chance.
    """
    rng = np.random.default_rng(0)
    surveyed = list(parts)
    if len(parts) > _MOST_SURVEYED:
        surveyed = [parts[int(at)] for at in _spread(rng, _MOST_SURVEYED, len(parts))]
        surveyed = list(dict.fromkeys(surveyed))
    lengths = _read_clips(dataset, surveyed, ["of_clip"])
    if len(surveyed) < len(parts) and sum(map(sum_clip_seconds, lengths.values())) < 4 * most_s:
        lengths = _read_clips(dataset, surveyed := list(parts), ["of_clip"])
    blocks_s = np.array(list(map(sum_clip_seconds, lengths.values())))
    whole_s = float(blocks_s.sum()) * len(parts) / max(len(surveyed), 1)
    if whole_s <= most_s:
        return _read_clips(dataset, parts), 1.0
    clip_s = blocks_s.sum() / sum(pc.count(rows["duration_s"]).as_py() for rows in lengths.values())
    # No block should be asked for more than it has, and no place for less than a clip.
    places = math.ceil(min(max(_PLACES, 4 * most_s * len(parts) / whole_s), most_s / clip_s))
    hits = np.bincount(blocks_s.cumsum().searchsorted(_spread(rng, places, blocks_s.sum()), "right"))
    shares = {surveyed[at]: hits[at] * most_s / places / blocks_s[at] for at in np.flatnonzero(hits)}
    drawn = {}
    for part, rows in _read_clips(dataset, list(shares)).items():
        timed = rows.filter(pc.greater(rows["duration_s"], 0))
        count = max(1, int(shares[part] * len(timed) + rng.random()))
        drawn[part] = timed.take(np.sort(rng.permutation(len(timed))[:count]))
    return drawn, round(whole_s / sum(map(sum_clip_seconds, drawn.values())), 9)


def pick_random_blocks(dataset: Path, parts: Sequence[int], most_s: float) -> dict[int, pa.Table]:
    """All clips of random ``parts``, until they have ``most_s`` of footage. A build's suggestions can afford no more."""
    drawn = {}
    seconds = 0.0
    shuffled = ClipTable(dataset, np.random.default_rng(0).permutation(parts).tolist())
    for part, rows in shuffled.iter_blocks([*COLUMNS, "duration_s"]):
        if seconds >= most_s:
            break
        drawn[part] = manifest_rows(rows)
        seconds += sum_clip_seconds(drawn[part])
    return drawn


def sum_clip_seconds(clips: pa.Table) -> float:
    """The footage of these rows of the ledger."""
    return float(np.nansum(np.asarray(clips["duration_s"], np.float64)))


def _spread(rng: np.random.Generator, count: int, length: float) -> np.ndarray:
    """A random point in each of ``count`` equal parts of ``length``."""
    return (np.arange(count) + rng.random(count)) * length / count


def _read_clips(dataset: Path, parts: Sequence[int], columns: Sequence[str] = COLUMNS) -> dict[int, pa.Table]:
    return {part: manifest_rows(rows) for part, rows in ClipTable(dataset, parts).iter_blocks([*columns, "duration_s"])}
