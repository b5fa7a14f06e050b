"""Landmarks from Google's own ``mediapipe`` package, for those who must match it exactly. The package is an extra."""

from typing import Any

import numpy as np

from faceloom.errors import UserError
from faceloom.landmarks.native_log import held_back
from faceloom.storage.location import AnyPath, location

_SETTING = "landmarks.runtime=mediapipe"


def import_mediapipe() -> Any:
    """The package. Raises :class:`UserError` if it cannot be imported."""
    try:
        import mediapipe
    except ImportError as error:
        raise UserError(
            f"{_SETTING} needs Google's package on every node ({error}); install it with: pip install 'mediapipe>=0.10.32'"
        ) from None
    return mediapipe


class FaceGraph:
    """MediaPipe's ``FaceLandmarker`` in IMAGE mode, for up to ``most`` faces.

    Raises :class:`UserError` if the package or a library that it needs is missing.
    """

    def __init__(self, task_file: AnyPath, most: int) -> None:
        self._mp = import_mediapipe()
        tasks = self._mp.tasks
        options = tasks.vision.FaceLandmarkerOptions(
            base_options=tasks.BaseOptions(model_asset_buffer=location(task_file).read_bytes()),
            output_face_blendshapes=True,
            num_faces=most,
        )
        try:
            with held_back():
                self._graph = tasks.vision.FaceLandmarker.create_from_options(options)
        except OSError as error:  # the package opens its native library only now
            raise UserError(
                f"{_SETTING}: a library cannot be loaded ({error}); on Debian and Ubuntu: apt-get install libegl1 libgles2"
            ) from None

    def fit(self, picture: np.ndarray) -> list[tuple[np.ndarray, np.ndarray]]:
        """For each face in ``picture`` (uint8 RGB ``[H, W, 3]``): normalised points ``[478, 3]``, blendshapes ``[52]``."""
        found = self._graph.detect(self._mp.Image(self._mp.ImageFormat.SRGB, np.ascontiguousarray(picture)))
        return [
            (np.array([(p.x, p.y, p.z) for p in points], np.float32), np.array([s.score for s in shapes], np.float32))
            for points, shapes in zip(found.face_landmarks, found.face_blendshapes, strict=True)
        ]

    def close(self) -> None:
        """End the graph's threads."""
        self._graph.close()
