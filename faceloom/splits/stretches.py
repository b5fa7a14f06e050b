"""Hold out the end of a video for validation, if the samples cannot be split by person or by source.

Samples close in time to the held-out ones go to neither side, and so do copies of the held-out tracks in other sources.
"""

from pathlib import Path

import numpy as np
import pyarrow as pa
from numpy.typing import NDArray

from faceloom.array_types import Ints
from faceloom.errors import UserError
from faceloom.shards.contents.columns import look_up_rows
from faceloom.shards.contents.table import SampleTable
from faceloom.splits.held_out_groups import HELD_OUT_SIDE, NO_SIDE, TRAINING_SIDE
from faceloom.splits.ties import FootageGroups

_WIDE_GAP_S = 10
"""The preferred gap between the two sides. It is used unless it costs more than half of the training samples."""
_MIN_GAP_S = 2
"""The gap between the two sides if the wide one costs too many samples."""


def hold_out_stretch(
    root: Path,
    rows: pa.Table,
    footage: FootageGroups,
    is_chosen: NDArray[np.bool_],
    earlier_sides: Ints,
    fraction: float,
    *,
    needs_training: bool = True,
) -> tuple[Ints, int]:
    """Hold out the last samples of the source that has the most samples, or else keep those that were held out before.

    Args:
        rows: The samples' rows in the ledger of the dataset ``root``.
        footage: For each sample, the number of its ``source`` (video), and a number ``copies`` that it shares with the
            samples of its track and of that track's copies.
        is_chosen: A mask of the samples whose person is chosen for training. Only these are held out or counted.
        earlier_sides: The side of each sample in an earlier split.
        fraction: The fraction of the chosen samples to hold out.
        needs_training: Whether it is an error if nothing is left for training.

    Returns:
        The side of each sample, and the minimum gap between the two sides in seconds.

    Raises:
        UserError: If nothing would be left for training.
    """
    t0_s, t1_s = _read_times(root, rows)
    is_held_out = is_chosen & (earlier_sides == HELD_OUT_SIDE)
    if not is_held_out.any() and is_chosen.any():
        largest_source_rows = np.flatnonzero(
            is_chosen & (footage.source == np.bincount(footage.source, is_chosen).argmax())
        )
        is_held_out[
            largest_source_rows[np.argsort(t0_s[largest_source_rows], kind="stable")][
                -max(1, int(fraction * is_chosen.sum())) :
            ]
        ] = True

    # Measure each sample's distance from the held-out span of its source. In other sources, it is 0 for copies and
    # infinite otherwise.
    distance_s = np.where(np.isin(footage.copies, footage.copies[is_held_out]), 0, np.inf)
    for source in np.unique(footage.source[is_held_out]):
        is_in_source = footage.source == source
        distance_s[is_in_source] = np.maximum(
            t0_s[is_in_source & is_held_out].min() - t1_s[is_in_source],
            t0_s[is_in_source] - t1_s[is_in_source & is_held_out].max(),
        )

    num_beyond_wide_gap, num_beyond_min_gap = (
        np.count_nonzero(is_chosen & (distance_s >= gap_s)) for gap_s in (_WIDE_GAP_S, _MIN_GAP_S)
    )
    if needs_training and not num_beyond_min_gap:
        raise UserError(
            f"the samples of {root} show only one person, and there is too little footage to split: no sample is at "
            f"least {_MIN_GAP_S} s away from the held-out end of the video; add another video, or remove "
            "--hold-out-people"
        )
    gap_s = _WIDE_GAP_S if 2 * num_beyond_wide_gap >= num_beyond_min_gap else _MIN_GAP_S
    return np.select([is_held_out, distance_s >= gap_s], [HELD_OUT_SIDE, TRAINING_SIDE], NO_SIDE), gap_s


def _read_times(root: Path, rows: pa.Table) -> list[NDArray[np.float64]]:
    """Return the start and the end of each sample in its source, in seconds.

    A sample whose time span is unknown counts as the whole source.
    """
    default_times = {"t0_s": 0.0, "t1_s": np.inf}

    # The scope ``stored`` includes the samples that training leaves out.
    samples = look_up_rows(rows["clip_id"], SampleTable(root).read(["clip_id", *default_times], "stored"))
    return [samples[name].fill_null(default_s).to_numpy() for name, default_s in default_times.items()]
