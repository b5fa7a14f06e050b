"""Removes jitter from a record without delaying it. The release's running mean lags behind the face; this filter does not."""

from dataclasses import replace

import numpy as np
from numpy.typing import NDArray

from faceloom.landmarks.angles import nearest_rotation
from faceloom.landmarks.record import LandmarkRecord
from faceloom.landmarks.smirk_motion import EYELIDS, JAW, SmirkMotion
from faceloom.landmarks.topology import EYES, LIPS

_WINDOW = 5  # frames
_DEGREE = 2


def smooth(record: LandmarkRecord) -> LandmarkRecord:
    """Filter each coordinate of the record over time with parabolas through five frames (Savitzky-Golay 1964).

    The filter is symmetric, so nothing is shifted in time. Runs of frames between gaps are filtered separately. A run of
    fewer than five frames stays as it is. Lids and lips never part further than they did: a blink may be a single frame.
    """
    # This takes a second to import, and all that animates or draws imports this module.
    from scipy.signal import savgol_filter

    points = record.points.copy()
    blendshapes = record.blendshapes.copy()
    pose = record.pose.copy()
    smirk = record.smirk
    parameters, crop = (None, None) if smirk is None else (smirk.parameters.copy(), smirk.crop.copy())
    for run in _runs(np.asarray(np.isfinite(record.points).all(axis=(1, 2)))):
        for values in (points, blendshapes, pose, parameters, crop):
            if values is not None:
                values[run] = savgol_filter(values[run].astype(np.float64), _WINDOW, _DEGREE, axis=0)
        pose[run, :3, :3] = nearest_rotation(pose[run, :3, :3])
    for upper, lower in LIPS:
        _close_again(points, record.points, lower, upper[-1])
    for eye in EYES:
        blendshapes[:, eye.blink] = np.maximum(blendshapes[:, eye.blink], record.blendshapes[:, eye.blink])
        for upper_lid, lower_lid in eye.lids:
            _close_again(points, record.points, (upper_lid,), lower_lid)
    if smirk is not None and parameters is not None and crop is not None:
        parameters[:, EYELIDS] = np.maximum(parameters[:, EYELIDS], smirk.parameters[:, EYELIDS])
        parameters[:, JAW.start] = np.minimum(parameters[:, JAW.start], smirk.parameters[:, JAW.start])
        smirk = SmirkMotion(parameters, smirk.shape, crop)
    return replace(record, points=points, blendshapes=blendshapes, pose=pose, smirk=smirk)


def _close_again(points: NDArray[np.float32], raw: NDArray[np.float32], moved: tuple[int, ...], fixed: int) -> None:
    """Move the points ``moved``, so that the last of them is no further from ``fixed`` than in ``raw[T, 478, 3]``."""
    gap, raw_gap = (each[:, moved[-1]] - each[:, fixed] for each in (points, raw))
    has_grown = np.linalg.norm(gap[:, :2], axis=1) > np.linalg.norm(raw_gap[:, :2], axis=1)
    points[:, moved] += np.where(has_grown[:, None], raw_gap - gap, 0)[:, None]


def _runs(present: NDArray[np.bool_]) -> list[slice]:
    """The runs of True that are long enough to filter."""
    edges = np.flatnonzero(np.diff(np.concatenate([[False], present, [False]]).astype(np.int8)))
    return [slice(a, b) for a, b in edges.reshape(-1, 2).tolist() if b - a >= _WINDOW]
