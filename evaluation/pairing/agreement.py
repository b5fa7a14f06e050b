"""Compares what is seen of two videos: whether the faces look alike, and whether they move alike at the same time."""

import numpy as np
from numpy.typing import NDArray
from scipy.ndimage import gaussian_filter, uniform_filter1d
from scipy.spatial.transform import Rotation

from faceloom.evaluation.compare import against_driver
from faceloom.evaluation.motion import since
from faceloom.evaluation.pairing.view import FPS, View
from faceloom.evaluation.track import FaceTrack

Values = NDArray[np.float64]

_MOST_OFFSET = 12
"""Frames by which one video is moved against the other, in search of the best agreement."""
_SLOW = round(FPS)
"""Changes that take longer than this many frames are left out: at any offset, slow changes look alike."""
_CALM = 0.15
"""What changes less than this share of the usual may be noise."""
_APART = 5
"""From this many frames on, an offset counts as another moment."""
_USUAL = np.repeat([0.1, 3.0, 0.3], [51, 3, 1])
"""By how much a blendshape, the angles of the head (degrees) and the gap between the lips (cm) change in lively talk."""


def compare(video: View, driving: View) -> dict[str, float | None]:
    """The statistics of :data:`faceloom.exports.pairs.STATISTICS`; None where there is nothing to measure."""
    frames = min(len(video), len(driving))
    one = video.face.read(0, frames)
    other = driving.face.read(0, frames)
    both = one.found & other.found
    found: dict[str, float | None] = {"seconds": frames / FPS, "face_share": float(both.mean()) if frames else 0.0}
    if both.sum() < 2:
        return found
    found["likeness"] = likeness(video.looks, driving.looks)
    moves = movements(one), movements(other)
    found["motion"] = min(float(np.sqrt((each**2).mean())) for each in moves)
    found["agreement"], offset = best_agreement(*moves)
    found["offset_ms"] = 1000 * offset / FPS
    compared = against_driver(one, other, 0)
    for name in ("expression", "relative_pose_deg"):  # even from a few frames, because None would pass every rule
        found[name] = float(compared.curves[name][both].mean())
    found["lip_gap_correlation"] = compared.measures["lip_gap_correlation"].value
    return found


def likeness(one: NDArray[np.float32], other: NDArray[np.float32]) -> float | None:
    """How alike two faces look at the same moments, also if one is mirrored: 1 for the same picture, about 0.3 for others.

    ``one`` and ``other`` are :attr:`View.looks`. Features of the size of eyes, nose and shadows are compared, because light,
    colours, sharpness and the frame around the face differ among copies. None if no moment shows both.
    """
    looks = min(len(one), len(other))
    seen = np.isfinite(one[:looks, 0, 0]) & np.isfinite(other[:looks, 0, 0])
    if not seen.any():
        return None
    features = _features(one[:looks][seen])
    return max(
        float(np.median((features * _features(mirrored)).sum(axis=(1, 2))))
        for mirrored in (other[:looks][seen], other[:looks][seen][:, :, ::-1])
    )


def _features(looks: NDArray[np.float32]) -> NDArray[np.float32]:
    """The pictures ``[N, 32, 32]`` without what is smaller or larger than features, each with mean 0 and length 1."""
    band = gaussian_filter(looks, (0, 0.75, 0.75)) - gaussian_filter(looks, (0, 3, 3))
    band = band[:, 4:-4, 4:-4]
    band = band - band.mean(axis=(1, 2), keepdims=True)
    return np.asarray(band / np.maximum(np.sqrt((band**2).sum(axis=(1, 2), keepdims=True)), 1e-6))


def movements(face: FaceTrack) -> Values:
    """How expression, head and lips change within a second, ``[T, 55]``; 1 is usual in lively talk.

    Frames without a face are interpolated. At least one must have a face.
    """
    found = np.flatnonzero(face.found)
    turns = Rotation.from_matrix(since(face.pose[found], 0)[:, :3, :3]).as_rotvec(degrees=True)
    values = np.column_stack([face.blendshapes[found], turns, face.lip_gap_cm[found]]) / _USUAL
    frames = np.arange(len(face))
    values = np.stack([np.interp(frames, found, column) for column in values.T], axis=1)
    return np.asarray(values - uniform_filter1d(values, _SLOW, axis=0, mode="nearest"))


def best_agreement(one: Values, other: Values) -> tuple[float, float]:
    """How well two :func:`movements` agree, and by how many frames later ``other`` must be read for that.

    The agreement is the best correlation minus the best one at another moment, because the motion of two people agrees a
    little at some offset, too. Every value counts as much as any other that changes visibly. The offset is interpolated
    between frames.
    """
    one, other = (values / np.maximum(values.std(axis=0), _CALM) for values in (one, other))
    offsets = np.arange(-_MOST_OFFSET, _MOST_OFFSET + 1)
    found = np.array([_correlation(one, other, int(offset)) for offset in offsets])
    best = int(found.argmax())
    offset = float(offsets[best])
    if 0 < best < len(found) - 1:
        before, peak, after = found[best - 1 : best + 2]
        offset += (before - after) / 2 / max(before - 2 * peak + after, 1e-9, key=abs)
    elsewhere = found[np.abs(offsets - offsets[best]) >= _APART].max()
    return float(found[best] - elsewhere), offset


def _correlation(one: Values, other: Values, offset: int) -> float:
    start = max(0, -offset)
    stop = min(len(one), len(other) - offset)
    if stop - start < 2:
        return -1.0
    a = one[start:stop]
    b = other[start + offset : stop + offset]
    return float((a * b).sum() / max(np.sqrt((a**2).sum() * (b**2).sum()), 1e-9))
