"""Makes more frames per second than the model does: frames between its frames, by optical flow."""

from dataclasses import replace

import numpy as np
from numpy.typing import NDArray

from faceloom.animation.driving import DrivingVideo
from faceloom.curation.footage._interpolation import Frame as Frame
from faceloom.curation.footage._interpolation import interpolated as interpolated
from faceloom.curation.footage.video import sample_indices

_SHIFT = 0.45
"""How far a frame of the model may lie from its regular time, in frames of the model. Less than half, so the order stays."""
_ALIKE = 0.05
"""This close to a frame of the model, in frames of the model, that frame itself is shown."""


def at_rate(driving: DrivingVideo, fps: int) -> DrivingVideo:
    """The driving video with the frames that a result at ``fps`` shows. Its ``record`` stays that of ``driving``."""
    return replace(driving, shown=sample_indices(driving.probed.pts_s, fps), fps=fps)


def places(driving: DrivingVideo, fps: int) -> NDArray[np.float64]:
    """Where the frames of a result at ``fps`` lie among those that the model makes, one for each frame of ``driving``.

    Returns numbers in ascending order, such as 0, 0.5, 1, 1.5, … for twice the rate. What follows the model's last frame
    repeats it. The frames of a driving video that are nearest to the model's regular instants were seldom shown exactly then,
    so the numbers are seldom regular, either: the result moves when the driving video does.
    """
    regular = np.arange(len(driving)) / driving.fps
    seen = driving.probed.pts_s[driving.shown] - driving.start_s
    most = _SHIFT / driving.fps
    instants = np.arange(len(at_rate(driving, fps))) / fps
    found = np.interp(instants, np.clip(seen, regular - most, regular + most), np.arange(len(driving)))
    return np.where(np.abs(found - found.round()) <= _ALIKE, found.round(), found)
