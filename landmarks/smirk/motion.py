"""Define what the SMIRK backend stores for a video: FLAME's parameters, with identity apart from pose and expression."""

from dataclasses import dataclass

import numpy as np
from numpy.typing import NDArray

SHAPE = 300
"""The number of FLAME's shape (identity) coefficients."""
# The following slices locate each group among the 61 parameters of a frame.
POSE = slice(0, 3)
"""The head's rotation, as axis-angle."""
CAMERA = slice(3, 6)
"""The weak-perspective camera: scale, x and y."""
EXPRESSION = slice(6, 56)
EYELIDS = slice(56, 58)
"""How far the left and the right eyelid are closed, from 0 to 1."""
JAW = slice(58, 61)
"""The jaw's rotation, as axis-angle."""
PARAMETERS = 61


@dataclass(frozen=True, eq=False)
class SmirkMotion:
    """The 361 parameters of SMIRK and FLAME over T frames: 61 per frame, and 300 for the shape of the whole video.

    Raises:
        ValueError: If an array has the wrong shape or dtype, or contains a value that is not finite.
    """

    parameters: NDArray[np.float32]
    """The pose, camera, expression, eyelids and jaw of each frame, ``[T, 61]``."""
    shape: NDArray[np.float32]
    """The shape coefficients, ``[300]``. They are the median over the video, because a separate shape for each frame
    would make the landmarks jitter.
    """
    crop: NDArray[np.float32]
    """The affine maps from px of SMIRK's 224 px crop to px of the source frame, ``[T, 2, 3]``."""

    def __post_init__(self) -> None:
        num_frames = len(self.parameters)
        expected = {"parameters": (num_frames, PARAMETERS), "shape": (SHAPE,), "crop": (num_frames, 2, 3)}
        for name, shape in expected.items():
            array = getattr(self, name)
            if array.dtype != np.float32 or array.shape != shape:
                raise ValueError(f"{name} must be float32{list(shape)}, not {array.dtype}{list(array.shape)}")
            if not np.isfinite(array).all():
                raise ValueError(f"{name} contains a value that is not finite")

    def __len__(self) -> int:
        return len(self.parameters)

    def steadied(self, found: NDArray[np.bool_], inertia: float) -> "SmirkMotion":
        """Return the motion with the head's rotation smoothed by an exponential moving average, as SkyReels-A1 does.

        The result lags a little.

        Args:
            found: Whether each frame has a face, ``[T]``. The other frames are skipped.
            inertia: The fraction of a frame's rotation that is taken from the previous smoothed frame.
        """
        parameters = self.parameters.copy()
        previous_pose: NDArray[np.float32] | None = None
        for frame in np.flatnonzero(found):
            pose = parameters[frame, POSE]
            if previous_pose is not None:
                pose[:] = (1 - inertia) * pose + inertia * previous_pose
            previous_pose = pose
        return SmirkMotion(parameters, self.shape, self.crop)

    def frames(self, index: slice | NDArray[np.integer]) -> "SmirkMotion":
        """Return the motion in some frames, which are selected by a slice or by an array of indices."""
        return SmirkMotion(self.parameters[index], self.shape, self.crop[index])
