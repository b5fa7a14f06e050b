"""Compute face landmarks with Google's own ``mediapipe`` package, for users who must match it exactly.

The package is an optional dependency. By default, the same models run on LiteRT (``face_networks.py``).
"""

from typing import Any

import numpy as np

from faceloom.errors import UserError
from faceloom.landmarks.mediapipe.native_log import capture_stderr
from faceloom.storage.location import AnyPath, location

_SETTING = "landmarks.runtime=mediapipe"


def import_mediapipe() -> Any:
    """Import and return the ``mediapipe`` package. Raise :class:`UserError` if it cannot be imported."""
    try:
        import mediapipe
    except ImportError as error:
        raise UserError(
            f"{_SETTING} needs the mediapipe package on every node ({error}); install it with: pip install "
            "'mediapipe>=0.10.32'"
        ) from None
    return mediapipe


class FaceGraph:
    """MediaPipe's ``FaceLandmarker`` in IMAGE mode.

    Args:
        task_file: MediaPipe's model bundle.
        max_faces: The maximum number of faces to find in an image.

    Raises:
        UserError: If the package, or a library that it needs, is missing.
    """

    def __init__(self, task_file: AnyPath, max_faces: int) -> None:
        self._mp = import_mediapipe()
        tasks = self._mp.tasks
        options = tasks.vision.FaceLandmarkerOptions(
            base_options=tasks.BaseOptions(model_asset_buffer=location(task_file).read_bytes()),
            output_face_blendshapes=True,
            num_faces=max_faces,
        )
        try:
            with capture_stderr():
                self._graph = tasks.vision.FaceLandmarker.create_from_options(options)
        except OSError as error:  # The package opens its native library only now.
            raise UserError(
                f"{_SETTING}: a library cannot be loaded ({error}); on Debian and Ubuntu: apt-get install libegl1 libgles2"
            ) from None

    def fit(self, picture: np.ndarray) -> list[tuple[np.ndarray, np.ndarray]]:
        """Return the normalised landmarks ``[478, 3]`` and the blendshapes ``[52]`` of each face in an image.

        ``picture`` is uint8 RGB ``[H, W, 3]``.
        """
        result = self._graph.detect(self._mp.Image(self._mp.ImageFormat.SRGB, np.ascontiguousarray(picture)))
        return [
            (
                np.array([(point.x, point.y, point.z) for point in points], np.float32),
                np.array([blendshape.score for blendshape in blendshapes], np.float32),
            )
            for points, blendshapes in zip(result.face_landmarks, result.face_blendshapes, strict=True)
        ]

    def close(self) -> None:
        """Stop the threads of MediaPipe's graph."""
        self._graph.close()
