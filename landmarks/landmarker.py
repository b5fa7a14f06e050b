"""Finds faces in part of a frame: 478 points and 52 blendshapes per face, placed in the whole frame."""

from dataclasses import dataclass, field
from pathlib import Path
from typing import Any, Literal

import cv2
import numpy as np

from faceloom.landmarks.face_networks import Detection, FaceDetector, FaceMesh
from faceloom.landmarks.mediapipe_graph import FaceGraph
from faceloom.landmarks.record import from_region
from faceloom.storage.location import AnyPath, location
from faceloom.weights.node_models import bring_to_node

Region = tuple[int, int, int, int]  # x, y, w, h in px of the frame
Runtime = Literal["litert", "mediapipe"]

TILES, TILE_OVERLAP = 3, 0.34
"""On a whole frame, BlazeFace misses faces below about 0.2 of its height. On 3 × 3 tiles, it finds them from 0.10 up."""

_FOLLOW_SCALE = 2.0  # leaves BlazeFace the margin it was trained with
_MOST = 2  # faces per region
_MAX_OVERLAP = 0.5  # between the boxes of two faces, as in MediaPipe's landmarker
# How far the sides of a face's box may have moved since it was detected, as shares of its size: in the frame before, and in
# this one.
_DRIFT_BEFORE = 0.06
_DRIFT = 0.1


@dataclass(frozen=True)
class Box:
    """A rectangle in px of the source frame, x to the right, y down."""

    x0: float
    y0: float
    x1: float
    y1: float

    @property
    def width(self) -> float:
        """Width in px."""
        return self.x1 - self.x0

    @property
    def height(self) -> float:
        """Height in px."""
        return self.y1 - self.y0

    @property
    def area(self) -> float:
        """Area in px²; 0 for an inverted box."""
        return max(0.0, self.width) * max(0.0, self.height)

    @property
    def centre(self) -> tuple[float, float]:
        """Centre x, y in px."""
        return (self.x0 + self.x1) / 2, (self.y0 + self.y1) / 2

    def iou(self, other: "Box") -> float:
        """Intersection over union."""
        width = min(self.x1, other.x1) - max(self.x0, other.x0)
        height = min(self.y1, other.y1) - max(self.y0, other.y0)
        shared = max(0.0, width) * max(0.0, height)
        union = self.area + other.area - shared
        return shared / union if union > 0 else 0.0

    def holds(self, point: tuple[float, float]) -> bool:
        """Whether ``point`` lies inside."""
        return self.x0 <= point[0] <= self.x1 and self.y0 <= point[1] <= self.y1

    def continues(self, other: "Box") -> bool:
        """Whether two boxes can be one face some frames apart.

        True if their IoU is at least 0.3, or if their centres are within half a box and their size ratio is 0.7 to 1.43.
        """
        if self.iou(other) >= 0.3:
            return True
        size = max(self.width, self.height)
        others = max(other.width, other.height)
        distance = float(np.hypot(*np.subtract(self.centre, other.centre)))
        return distance <= 0.5 * max(size, others) and 0.7 <= size / others <= 1.43

    def square(self, scale: float, width: int, height: int) -> Region:
        """The square around the centre whose side is ``scale`` times the longer side, clipped to the frame.

        It has at least one px of the frame, even if the box is outside.
        """
        side = scale * max(self.width, self.height)
        cx, cy = self.centre
        x0, y0 = (min(max(round(c - side / 2), 0), limit - 1) for c, limit in ((cx, width), (cy, height)))
        x1, y1 = (
            min(max(round(c + side / 2), low + 1), limit) for c, low, limit in ((cx, x0, width), (cy, y0, height))
        )
        return x0, y0, x1 - x0, y1 - y0


@dataclass(frozen=True)
class _FittedDetection:
    """A ``detection`` in ``region`` of a frame, and the ``box`` of the landmarks that were fitted to it."""

    region: Region
    detection: Detection
    box: Box

    def drift(self, box: Box) -> float:
        """The largest move of a side from the sighting to ``box``, as a share of the face's size."""
        was = self.box
        moves = box.x0 - was.x0, box.y0 - was.y0, box.x1 - was.x1, box.y1 - was.y1
        return max(map(abs, moves)) / max(was.width, was.height)


@dataclass(frozen=True)
class Face:
    """One face in one frame: ``points[478, 3]`` float32, normalised to the source frame; ``blendshapes[52]`` float32.

    ``enlarged`` says that it was found in an enlarged picture, where landmarks come out a little different.
    """

    points: np.ndarray
    blendshapes: np.ndarray
    box: Box
    score: float
    enlarged: bool = False
    _sighting: _FittedDetection | None = field(default=None, compare=False, repr=False)


class Landmarker:
    """The landmarker of one process. Each frame is processed on its own, without smoothing.

    ``runtime`` is what runs the networks for :meth:`faces`. ``detector``, which only proposes places, always runs on LiteRT.
    """

    def __init__(self, task_file: AnyPath, runtime: Runtime = "litert", _blendshapes: bool = True) -> None:
        task_file = location(task_file)
        self.detector = FaceDetector.short_range(task_file)
        self._mesh = FaceGraph(task_file, _MOST) if runtime == "mediapipe" else FaceMesh(task_file, _blendshapes)

    def close(self) -> None:
        """End MediaPipe's graph, if there is one. LiteRT's networks are freed with this object."""
        if isinstance(self._mesh, FaceGraph):
            self._mesh.close()

    def faces(self, frame: np.ndarray, region: Region, min_px: int = 0) -> list[Face]:
        """Up to two faces in ``region`` of ``frame`` (uint8 RGB ``[H, W, 3]``).

        A smaller region is enlarged until its longer side has ``min_px``.
        """
        x, y, w, h = region
        crop = frame[y : y + h, x : x + w]
        enlarged = max(w, h) < min_px
        if enlarged:
            scale = min_px / max(w, h)
            crop = cv2.resize(crop, (round(w * scale), round(h * scale)), interpolation=cv2.INTER_CUBIC)
        faces = []
        for (points, blendshapes), detection in self._fit(crop):
            placed, box = _in_frame(points, region, frame)
            sighting = None if enlarged or detection is None else _FittedDetection(region, detection, box)
            faces.append(Face(placed, blendshapes, box, 1.0, enlarged, sighting))
        return faces

    def _fit(self, picture: np.ndarray) -> list[tuple[tuple[np.ndarray, np.ndarray], Detection | None]]:
        if isinstance(self._mesh, FaceGraph):
            return [(fitted, None) for fitted in self._mesh.fit(picture)]
        detections = self.detector.detect(picture, _MAX_OVERLAP)[:_MOST]
        return [(fitted, each) for each in detections if (fitted := self._mesh.fit(picture, each)) is not None]

    def _track_without_detector(self, frame: np.ndarray, before: Face) -> Face | None:
        """The face ``before`` in the next ``frame``, without the detector; None if it has left the place of its detection."""
        seen = before._sighting
        if seen is None or isinstance(self._mesh, FaceGraph) or seen.drift(before.box) > _DRIFT_BEFORE:
            return None
        x, y, w, h = seen.region
        if (fitted := self._mesh.fit(frame[y : y + h, x : x + w], seen.detection)) is None:
            return None
        points, box = _in_frame(fitted[0], seen.region, frame)
        return Face(points, fitted[1], box, 1.0, False, seen) if seen.drift(box) <= _DRIFT else None

    def follow(self, frame: np.ndarray, expected: Box) -> Face | None:
        """The face of ``frame`` (uint8 RGB ``[H, W, 3]``) that continues ``expected``, or None."""
        faces = self.faces(frame, expected.square(_FOLLOW_SCALE, frame.shape[1], frame.shape[0]))
        fitting = [face for face in faces if face.box.continues(expected)]
        return max(fitting, key=lambda face: face.box.iou(expected), default=None)


def _in_frame(points: np.ndarray, region: Region, frame: np.ndarray) -> tuple[np.ndarray, Box]:
    """Landmarks of ``region``, normalised to the whole ``frame``, and their box."""
    placed = from_region(points, region, frame.shape[1], frame.shape[0])
    return placed, landmark_box(placed, frame.shape[1], frame.shape[0])


def landmarker_file(wanted_by: str) -> Path:
    """MediaPipe's model bundle, fetched if it is missing; ``wanted_by`` is the command or config key that needs it.

    Call this before starting processes that find faces, so that errors are reported here and not by them. Raises
    :class:`faceloom.errors.UserError`.
    """
    return bring_to_node({"face_landmarker": wanted_by})["face_landmarker"]


def landmark_box(points: np.ndarray, width: int, height: int) -> Box:
    """Bounding box, in px of the source frame, of ``points[..., 3]`` normalised to that frame."""
    x = points[..., 0] * width
    y = points[..., 1] * height
    return Box(float(x.min()), float(y.min()), float(x.max()), float(y.max()))


def tile_regions(width: int, height: int, tiles: int, overlap: float) -> list[Region]:
    """Split a frame of ``width`` × ``height`` px into ``tiles`` × ``tiles`` regions that share ``overlap`` of their sides."""
    span = tiles - (tiles - 1) * overlap
    w = int(np.ceil(width / span))
    h = int(np.ceil(height / span))
    xs = np.linspace(0, width - w, tiles).round().astype(int)
    ys = np.linspace(0, height - h, tiles).round().astype(int)
    return [(int(x), int(y), w, h) for y in ys for x in xs]


def mediapipe_image(pixels: np.ndarray) -> Any:
    """``pixels[H, W, 3]`` (uint8 RGB) as an image for the package ``mediapipe``, which must be installed."""
    import mediapipe as mp

    return mp.Image(image_format=mp.ImageFormat.SRGB, data=np.ascontiguousarray(pixels))
