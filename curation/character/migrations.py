"""Predict from a few stored numbers whether other ``continuity.*`` thresholds would end a video's shots at other frames.

A *leap* is a jump of the tracked face between two frames. Whether it ends a shot depends on six measurements exceeding
their thresholds: four of the face's movement, and two of the change of the image. A *mark* holds these six values for
one frame.

A larger measurement never turns a leap into an ordinary frame. So if other thresholds remove any leap, they also remove
one of the weakest leaps, and if they turn any other frame into a leap, they also do so for one of the strongest other
frames. It is therefore enough to store the marks of these extreme frames.

The six values are the head's turn in degrees, the step of the expression relative to its median, that step itself, the
change of the head's shape in cm, and the sudden and the lasting change of the image relative to nearby frames. The
``what-if`` command reads the marks from the ledger's column ``leap_marks``, to try other thresholds without decoding
the video. Only ``curate`` up to version 0.7.0 stored them; the column is now left null.
"""

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc

from faceloom.array_types import Flags
from faceloom.curation.character.config import ContinuityConfig
from faceloom.curation.character.continuity import find_large_movements

_THRESHOLD_NAMES = (
    *("max_turn_deg", "max_expression_ratio", "min_expression_leap", "max_shape_leap_cm"),
    *("min_sudden_ratio", "min_lasting_ratio"),
)
"""The settings of :class:`ContinuityConfig` that apply to the six values of a mark, in their order."""
_FLOORS = (10.0, 3.0, 4.0, 0.25, 1.5, 1.2)
"""The lowest thresholds for which marks are stored, unless the video's own are lower. Every lively face reaches these."""


def shots_differ(column: pa.ChunkedArray, was: ContinuityConfig, now: ContinuityConfig) -> Flags:
    """Return for each video whether its shots would end elsewhere under new thresholds, as bool ``[N]``.

    The result is also True where the stored marks cannot answer the question.

    Args:
        column: The marks of each video, as a flat list with six values per mark, or null if it has none stored.
        was: The thresholds with which the videos were processed.
        now: The new thresholds.
    """
    if (_get_thresholds(now) < _get_floors(was)).any():
        return np.ones(len(column), bool)
    mark_lists = column.combine_chunks()
    differs = np.array(pc.is_null(column).to_numpy(), bool)

    # Flatten the lists of all videos into rows of six values, and note the video of each row.
    clip_indices = pc.list_parent_indices(mark_lists).to_numpy()[:: len(_THRESHOLD_NAMES)]
    marks = np.asarray(pc.list_flatten(mark_lists).to_numpy(), np.float64).reshape(-1, len(_THRESHOLD_NAMES))
    differs[clip_indices[_is_leap(marks, was) != _is_leap(marks, now)]] = True
    return differs


def _is_leap(marks: np.ndarray, config: ContinuityConfig) -> Flags:
    """Return which of the ``marks`` ``[N, 6]`` end a shot: the face jumps, and the image changes unusually much."""
    is_break = (marks[:, 4] > config.min_sudden_ratio) | (marks[:, 5] > config.min_lasting_ratio)
    return np.asarray(find_large_movements(marks[:, :4], config) & is_break)


def _get_thresholds(config: ContinuityConfig) -> np.ndarray:
    """Return the six thresholds of ``config``, in the order of a mark's values."""
    return np.array([float(getattr(config, name)) for name in _THRESHOLD_NAMES])


def _get_floors(config: ContinuityConfig) -> np.ndarray:
    """Return the six lowest thresholds that the marks of a video processed with ``config`` support."""
    return np.asarray(np.minimum(_FLOORS, _get_thresholds(config)))
