"""Find videos whose face is not where a lip-sync trainer's fixed mask expects it, for ``--check``."""

from functools import cache
from pathlib import Path

import numpy as np

from faceloom.exports.targets.face_crop import FaceCrop, transform_points
from faceloom.exports.targets.rows import Fault
from faceloom.landmarks.landmarker import Landmarker, landmarker_file
from faceloom.video.errors import VideoError
from faceloom.video.frame_reader import FrameReader
from faceloom.video.probe import probe

_NUM_FRAMES = 3
"""How many frames of a video are examined."""
_MAX_DISPLACEMENT = 0.08
"""How far aligning a frame may move its landmarks on average, as a fraction of its side. This leaves room for another
landmark model than ours.
"""
_BORDER = 0.3
"""The border that is added to each side of a frame, as a fraction of its side. The detector misses a face without one."""


@cache
def _load_landmarker() -> Landmarker:
    """Load the landmark model, once per process."""
    return Landmarker(landmarker_file("--check"))


def find_alignment_fault(path: Path, face_crop: FaceCrop, effect: str) -> Fault | None:
    """Return a fault if most of a few frames of a video have no aligned face, and otherwise None.

    A video that cannot be decoded here gives None too, because that is reported as a separate fault.

    Args:
        effect: What the trainer does with such a video.
    """
    try:
        probed = probe(str(path))
        indices = (np.arange(_NUM_FRAMES) + 0.5) * len(probed.pts_s) / _NUM_FRAMES
        frames = FrameReader(probed).frames(indices.astype(int))
        displacements = [_measure_displacement(frame, face_crop) for frame in frames]
    except VideoError:
        return None
    if np.median(displacements) <= _MAX_DISPLACEMENT:
        return None
    return Fault("its face is not aligned", effect, "make the clips from their source videos with faceloom build --for")


def _measure_displacement(frame: np.ndarray, face_crop: FaceCrop) -> float:
    """Return how far aligning an RGB frame would move its landmarks, as a fraction of its side. It is infinite if there
    is no face.
    """
    height, width = frame.shape[:2]
    left = round(_BORDER * width)
    top = round(_BORDER * height)
    padded = np.pad(frame, ((top, top), (left, left), (0, 0)), constant_values=127)
    if not (faces := _load_landmarker().faces(padded, (0, 0, padded.shape[1], len(padded)))):
        return np.inf
    points = faces[0].points[None, :, :2] * padded.shape[1::-1] - (left, top)

    # An aligned frame may be stretched. Undo that, because the transform is fitted to an undistorted face.
    stretch = np.linalg.norm(face_crop.fit(points, (width, height))[0, :, :2], axis=1)
    undistorted = points / stretch
    aligned = transform_points(undistorted, face_crop.fit(undistorted, (width, height)))
    return float(np.linalg.norm((aligned - points) / (width, height), axis=-1).mean())
