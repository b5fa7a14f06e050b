"""Holds out the end of a video, if there is neither a second person nor a second source."""

from pathlib import Path

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc
from numpy.typing import NDArray

from faceloom.errors import UserError
from faceloom.managing._people.index import Ints
from faceloom.managing._splitting.drawing import HELD_OUT_SIDE, NO_SIDE, TRAINING_SIDE
from faceloom.managing._splitting.ties import FootageGroups
from faceloom.shards._contents.table import SampleTable
from faceloom.shards._decisions.places import read_sample_spans

_WIDE_GAP_S = 10
_LEAST_GAP_S = 2
"""Between the sides. The wide gap is taken unless it costs more than half of the training samples."""


def hold_out_stretch(
    root: Path, rows: pa.Table, footage: FootageGroups, chosen: NDArray[np.bool_], was: Ints, share: float
) -> tuple[Ints, int]:
    """Give each of these ``rows`` of the ledger a side. Also returns the least number of seconds between the sides.

    What ``was`` held out stays so. Raises :class:`UserError` if nothing would be left for training.
    """
    t0_s, t1_s = _read_times(root, rows)
    held = chosen & (was == HELD_OUT_SIDE)
    if not held.any() and chosen.any():
        longest = np.flatnonzero(chosen & (footage.source == np.bincount(footage.source, chosen).argmax()))
        held[longest[np.argsort(t0_s[longest], kind="stable")][-max(1, int(share * chosen.sum())) :]] = True
    apart_s = np.where(np.isin(footage.copies, footage.copies[held]), 0, np.inf)
    for source in np.unique(footage.source[held]):
        same = footage.source == source
        apart_s[same] = np.maximum(t0_s[same & held].min() - t1_s[same], t0_s[same] - t1_s[same & held].max())
    wide, narrow = (np.count_nonzero(chosen & (apart_s >= gap_s)) for gap_s in (_WIDE_GAP_S, _LEAST_GAP_S))
    if not narrow:
        raise UserError(
            f"the samples of {root} show only one person in too little footage: none is {_LEAST_GAP_S} s away from the "
            "held-out end; add another video, or leave out --hold-out-people"
        )
    gap_s = _WIDE_GAP_S if 2 * wide >= narrow else _LEAST_GAP_S
    return np.select([held, apart_s >= gap_s], [HELD_OUT_SIDE, TRAINING_SIDE], NO_SIDE), gap_s


def _read_times(root: Path, rows: pa.Table) -> list[NDArray[np.float64]]:
    """Start and end of each sample in its source. Without stretches, a first sample may be anywhere in its clip."""
    widest = {"t0_s": 0.0, "t1_s": np.inf}
    samples, clips = (
        table.take(pc.index_in(rows["clip_id"], table["clip_id"].combine_chunks()))
        for table in (read_sample_spans(root), SampleTable(root).read(["clip_id", *widest], "stored"))
    )
    return [pc.coalesce(samples[name], clips[name], limit).to_numpy() for name, limit in widest.items()]
