"""The skeleton of an exported clip's own person: its points in each frame, its pictures and its file."""

import io
from collections.abc import Sequence

import numpy as np

from faceloom.landmarks._body_networks import BodyModels
from faceloom.landmarks._body_tracking import SkeletonTracker
from faceloom.landmarks._skeleton import POINTS, draw_skeleton
from faceloom.landmarks._steadying import hide_outside_points, smooth_skeleton
from faceloom.landmarks.landmarker import Box, Landmarker
from faceloom.weights.node_models import bring_to_node

__all__ = ["POSE_MODELS", "Follower", "PoseModels", "draw_skeleton", "encode_points_npy", "map_points_to_crop"]

POSE_MODELS: dict[str, str] = dict.fromkeys(
    ("face_landmarker", "pose_landmark", "palm_detection", "hand_landmark"), "the skeleton of exported clips"
)

_MIN_LOOKS_PER_S = 11.9  # every second frame at 23.976 fps


class PoseModels:
    """The networks of one worker, on one thread. Raises :class:`faceloom.errors.UserError` if a model cannot be fetched."""

    def __init__(self) -> None:
        files = bring_to_node(POSE_MODELS)
        self._faces = Landmarker(files["face_landmarker"])
        self._networks = BodyModels(files["pose_landmark"], files["palm_detection"], files["hand_landmark"])

    def start_tracking(self, fps: float) -> "Follower":
        """Begin a clip with ``fps`` frames per second. Clips do not affect each other."""
        return Follower(SkeletonTracker(self._networks, self._faces), float(fps))


class Follower:
    """Collects the skeleton of one clip. The networks see at least 12 frames per second; the others are interpolated."""

    def __init__(self, tracker: SkeletonTracker, fps: float) -> None:
        self._tracker = tracker
        self._fps = fps
        self._every = max(int(fps / _MIN_LOOKS_PER_S), 1)
        self._frames = 0
        self._size = (0, 0)
        self._faces_px: list[float] = []

    def add(self, frame: np.ndarray, face_box: Sequence[float] | np.ndarray) -> None:
        """Take the next source frame, uint8 RGB ``[H, W, 3]``, with the box x0, y0, x1, y1 in px of the person's face."""
        if self._frames % self._every == 0:
            face = Box(*map(float, face_box))
            self._tracker.track_frame(frame, face)
            self._faces_px.append(max(face.width, face.height, 1))
            self._size = frame.shape[1], frame.shape[0]
        self._frames += 1

    def compute_points(self) -> np.ndarray:
        """Float32 ``[T, 62, 3]``: x, y in px of the source, and a confidence of at least 0.5. Hidden points are all zero."""
        if not self._frames:
            return np.zeros((0, POINTS, 3), np.float32)
        face_px = float(np.median(self._faces_px))
        return smooth_skeleton(
            self._tracker.build_skeletons(), self._every, self._frames, self._fps, face_px, self._size
        )


def map_points_to_crop(points: np.ndarray, crop_xywh: Sequence[float], size: tuple[int, int]) -> np.ndarray:
    """``points[T, 62, 3]`` of the source, in px of its part ``crop_xywh`` scaled to ``size`` = (width, height).

    Points outside are hidden, and the neck with either shoulder: Wan's network is not confident of what it cannot see.
    """
    x, y, width, height = crop_xywh
    return hide_outside_points((points - np.array([x, y, 0])) * np.array([size[0] / width, size[1] / height, 1]), size)


def encode_points_npy(points: np.ndarray) -> bytes:
    """``points[T, 62, 3]`` as a ``.npy`` file of float32."""
    file = io.BytesIO()
    np.save(file, np.ascontiguousarray(points, "<f4"), allow_pickle=False)
    return file.getvalue()
