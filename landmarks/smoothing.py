"""Remove jitter from a landmark record, without delaying it.

The running mean in SkyReels-A1's released code lags behind the face. This symmetric filter does not.
"""

from dataclasses import replace

import numpy as np
from numpy.typing import NDArray

from faceloom.landmarks.angles import nearest_rotation
from faceloom.landmarks.record import LandmarkRecord
from faceloom.landmarks.runs import find_runs
from faceloom.landmarks.smirk.motion import EYELIDS, JAW, SmirkMotion
from faceloom.landmarks.topology import EYES, LIPS

_WINDOW_FRAMES = 5
"""The length of the Savitzky-Golay filter."""
_DEGREE = 2
"""The degree of the filter's polynomials."""


def smooth(record: LandmarkRecord) -> LandmarkRecord:
    """Return the record with each coordinate filtered over time by fitting parabolas to five frames (Savitzky-Golay 1964).

    The filter is symmetric, so nothing is shifted in time. Runs of frames between gaps are filtered separately, and a
    run of fewer than five frames is left unchanged. Lids and lips never part further than they did, because a blink may
    last a single frame.

    The landmarks, blendshapes and head poses are filtered. So are the parameters of the FLAME head model and their
    crops (``record.smirk``), if the record has them.
    """
    # This import takes a second, and all code that animates or draws imports this module.
    from scipy.signal import savgol_filter

    points = record.points.copy()
    blendshapes = record.blendshapes.copy()
    pose = record.pose.copy()
    smirk = record.smirk
    parameters, crop = (None, None) if smirk is None else (smirk.parameters.copy(), smirk.crop.copy())

    for run in _find_filterable_runs(np.asarray(np.isfinite(record.points).all(axis=(1, 2)))):
        for values in (points, blendshapes, pose, parameters, crop):
            if values is not None:
                values[run] = savgol_filter(values[run].astype(np.float64), _WINDOW_FRAMES, _DEGREE, axis=0)
        pose[run, :3, :3] = nearest_rotation(pose[run, :3, :3])

    # Undo the smoothing wherever it has opened the lips or the lids further, by moving the lower lip or the upper lid.
    # ``LIPS`` pairs columns of landmarks across the two lips, each of which ends at the lip's inner edge.
    for upper, lower in LIPS:
        _limit_gap(points, record.points, lower, upper[-1])
    for eye in EYES:
        blendshapes[:, eye.blink] = np.maximum(blendshapes[:, eye.blink], record.blendshapes[:, eye.blink])
        for upper_lid, lower_lid in eye.lids:
            _limit_gap(points, record.points, (upper_lid,), lower_lid)

    # Do the same for FLAME. Its eyelids are 1 when closed, and the first component of the jaw's rotation opens the
    # mouth.
    if smirk is not None and parameters is not None and crop is not None:
        parameters[:, EYELIDS] = np.maximum(parameters[:, EYELIDS], smirk.parameters[:, EYELIDS])
        parameters[:, JAW.start] = np.minimum(parameters[:, JAW.start], smirk.parameters[:, JAW.start])
        smirk = SmirkMotion(parameters, smirk.shape, crop)
    return replace(record, points=points, blendshapes=blendshapes, pose=pose, smirk=smirk)


def _limit_gap(
    points: NDArray[np.float32], raw_points: NDArray[np.float32], moving_indices: tuple[int, ...], fixed_index: int
) -> None:
    """Shift some landmarks in ``points``, in the frames where smoothing has widened a gap, to restore the original gap.

    Args:
        points: The smoothed landmarks, ``[T, 478, 3]``, which are modified.
        raw_points: The landmarks before smoothing.
        moving_indices: The landmarks to shift. The gap is measured from the last of them.
        fixed_index: The landmark on the other side of the gap.
    """
    gap, raw_gap = (landmarks[:, moving_indices[-1]] - landmarks[:, fixed_index] for landmarks in (points, raw_points))
    has_grown = np.linalg.norm(gap[:, :2], axis=1) > np.linalg.norm(raw_gap[:, :2], axis=1)
    points[:, moving_indices] += np.where(has_grown[:, None], raw_gap - gap, 0)[:, None]


def _find_filterable_runs(has_face: NDArray[np.bool_]) -> list[slice]:
    """Return the runs of frames with a face that are long enough to filter."""
    return [slice(start, stop) for start, stop in find_runs(has_face) if stop - start >= _WINDOW_FRAMES]
