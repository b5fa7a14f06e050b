"""Track the body skeleton of an exported clip's person, and convert its keypoints for the pose video and the keypoint
file.
"""

import io
from collections.abc import Sequence

import numpy as np

from faceloom.exports.body.networks import BodyModels
from faceloom.exports.body.skeleton import POINTS
from faceloom.exports.body.smoothing import hide_outside_points, smooth_skeleton
from faceloom.exports.body.tracking import SkeletonTracker
from faceloom.landmarks.landmarker import Box, Landmarker
from faceloom.weights.node_models import bring_to_node

POSE_MODELS: dict[str, str] = dict.fromkeys(
    ("face_landmarker", "pose_landmark", "palm_detection", "hand_landmark"), "the skeleton of exported clips"
)
"""The models that are needed, each with its purpose, as :func:`bring_to_node` takes them."""

_MIN_TRACKED_FPS = 11.9
"""The minimum rate at which the models run. It is just below 12, so that every second frame is enough at 23.976 fps."""


class PoseModels:
    """The face, body and hand models of one worker, which run on one thread.

    Raises:
        faceloom.errors.UserError: If a model cannot be fetched.
    """

    def __init__(self) -> None:
        files = bring_to_node(POSE_MODELS)
        self._faces = Landmarker(files["face_landmarker"])
        self._body_models = BodyModels(files["pose_landmark"], files["palm_detection"], files["hand_landmark"])

    def start_tracking(self, fps: float) -> "ClipSkeletonTracker":
        """Return a new tracker for one clip with this frame rate. Clips do not affect each other."""
        return ClipSkeletonTracker(SkeletonTracker(self._body_models, self._faces), float(fps))


class ClipSkeletonTracker:
    """Tracks the skeleton through one clip.

    The models see every n-th frame, but at least about 12 per second if the clip has that many. The other frames are
    interpolated.
    """

    def __init__(self, tracker: SkeletonTracker, fps: float) -> None:
        self._tracker = tracker
        self._fps = fps
        self.every = max(int(fps / _MIN_TRACKED_FPS), 1)
        """The models run on every n-th frame, and this is n."""
        self._frames = 0
        """The number of frames that have been added."""
        self._size = (0, 0)
        self._faces_px: list[float] = []
        """The longer side of the face's box in each frame that the models saw."""

    def add(self, frame: np.ndarray | None, face_box: Sequence[float] | np.ndarray) -> None:
        """Add the next source frame.

        Args:
            frame: The whole frame, as uint8 RGB ``[H, W, 3]``. It may be None unless the models run on this frame.
            face_box: The box of the person's face: x0, y0, x1, y1 in pixels.
        """
        if self._frames % self.every == 0:
            assert frame is not None
            face = Box(*map(float, face_box))
            self._tracker.track_frame(frame, face)
            self._faces_px.append(max(face.width, face.height, 1))
            self._size = frame.shape[1], frame.shape[0]
        self._frames += 1

    def compute_points(self) -> np.ndarray:
        """Return the smoothed keypoints of all frames, as float32 ``[T, 62, 3]``.

        Each has x and y in source pixels, and a confidence of at least 0.5. A hidden keypoint is all zero.
        """
        if not self._frames:
            return np.zeros((0, POINTS, 3), np.float32)
        face_px = float(np.median(self._faces_px))
        return smooth_skeleton(
            self._tracker.build_skeletons(), self.every, self._frames, self._fps, face_px, self._size
        )


def map_points_to_crop(points: np.ndarray, crop_xywh: Sequence[float], size: tuple[int, int]) -> np.ndarray:
    """Convert keypoints ``[T, 62, 3]`` from source pixels to the pixels of a resized crop.

    Keypoints that are clearly outside the crop are hidden, and the neck is hidden if either shoulder is. This imitates
    Wan's pose model, which has low confidence in what it cannot see.

    Args:
        crop_xywh: The crop, in source pixels.
        size: The width and height to which the crop is resized.
    """
    x, y, width, height = crop_xywh
    return hide_outside_points((points - np.array([x, y, 0])) * np.array([size[0] / width, size[1] / height, 1]), size)


def encode_points_npy(points: np.ndarray) -> bytes:
    """Encode keypoints ``[T, 62, 3]`` as the bytes of a float32 ``.npy`` file."""
    stream = io.BytesIO()
    np.save(stream, np.ascontiguousarray(points, "<f4"), allow_pickle=False)
    return stream.getvalue()
