"""Find faces in a region of a frame, with 478 landmarks and 52 blendshapes each, in the coordinates of the whole frame.

A detector (BlazeFace) proposes boxes, and the face mesh model is fitted to each. To track a face, the next frame is
searched only around its previous box. This module also defines :class:`Box` and :data:`Region`, the rectangles that the
rest of the project uses.
"""

from dataclasses import dataclass, field
from functools import cached_property
from pathlib import Path

import cv2
import numpy as np

from faceloom.landmarks.config import Runtime
from faceloom.landmarks.lips import LipCorrector
from faceloom.landmarks.mediapipe.face_networks import BlendshapeModel, Detection, FaceDetector, FaceMesh
from faceloom.landmarks.mediapipe.litert import Network, load
from faceloom.landmarks.mediapipe.mediapipe_graph import FaceGraph
from faceloom.landmarks.record import from_region
from faceloom.storage.location import AnyPath, location
from faceloom.weights.node_models import bring_to_node
from faceloom.weights.own import WeightsConfig

Region = tuple[int, int, int, int]
"""A rectangle as x, y, width and height, in whole px of the frame."""

TILES = 3
"""The number of tiles along each side of a frame. On a whole frame, BlazeFace misses faces below about 0.2 of its
height. On 3 × 3 tiles, it finds them from 0.10 upwards.
"""

_FOLLOW_SCALE = 2.0
"""The side of the region in which a tracked face is searched, in face sizes. It leaves BlazeFace the margin that it was
trained with.
"""
_MAX_FACES = 2
"""The largest number of faces that are returned for one region."""
_MAX_OVERLAP = 0.5
"""The largest IoU between the boxes of two different faces, as in MediaPipe's landmarker."""
_MAX_PREVIOUS_DRIFT = 0.06
"""A detection is reused only if, by the previous frame, no side of the face's box had moved more than this fraction of
its size.
"""
_MAX_DRIFT = 0.1
"""Landmarks from a reused detection are discarded if a side of the face's box has moved more than this fraction of its
size.
"""


@dataclass(frozen=True)
class Box:
    """A rectangle in px of the source frame, with x to the right and y down."""

    x0: float
    y0: float
    x1: float
    y1: float

    @property
    def width(self) -> float:
        """The width in px."""
        return self.x1 - self.x0

    @property
    def height(self) -> float:
        """The height in px."""
        return self.y1 - self.y0

    @property
    def area(self) -> float:
        """The area in px², or 0 for an inverted box."""
        return max(0.0, self.width) * max(0.0, self.height)

    @property
    def centre(self) -> tuple[float, float]:
        """The centre as (x, y), in px."""
        return (self.x0 + self.x1) / 2, (self.y0 + self.y1) / 2

    def iou(self, other: "Box") -> float:
        """Return the intersection over union of the two boxes."""
        width = min(self.x1, other.x1) - max(self.x0, other.x0)
        height = min(self.y1, other.y1) - max(self.y0, other.y0)
        intersection = max(0.0, width) * max(0.0, height)
        union = self.area + other.area - intersection
        return intersection / union if union > 0 else 0.0

    def holds(self, point: tuple[float, float]) -> bool:
        """Return whether ``point`` (x, y) lies inside the box or on its edge."""
        return self.x0 <= point[0] <= self.x1 and self.y0 <= point[1] <= self.y1

    def continues(self, other: "Box") -> bool:
        """Return whether the two boxes can show the same face a few frames apart.

        That is the case if their IoU is at least 0.3, or if their centres are within half the larger box and their size
        ratio is between 0.7 and 1.43.
        """
        if self.iou(other) >= 0.3:
            return True
        size = max(self.width, self.height)
        other_size = max(other.width, other.height)
        distance = float(np.hypot(*np.subtract(self.centre, other.centre)))
        return distance <= 0.5 * max(size, other_size) and 0.7 <= size / other_size <= 1.43

    def square(self, scale: float, width: int, height: int) -> Region:
        """Return a square region around the centre, clipped to a frame of ``width`` × ``height`` px.

        Its side is ``scale`` times the box's longer side. The region contains at least one pixel of the frame, even if
        the box is outside.
        """
        side = scale * max(self.width, self.height)
        cx, cy = self.centre
        x0, y0 = (min(max(round(centre - side / 2), 0), limit - 1) for centre, limit in ((cx, width), (cy, height)))
        x1, y1 = (
            min(max(round(centre + side / 2), start + 1), limit)
            for centre, start, limit in ((cx, x0, width), (cy, y0, height))
        )
        return x0, y0, x1 - x0, y1 - y0


@dataclass(frozen=True)
class FittedDetection:
    """A detection that is kept so that later frames can reuse it instead of running the detector.

    Attributes:
        region: The region of the frame that was searched.
        detection: The detector's result, in px of that region.
        box: The bounding box of the landmarks that were fitted to it, in px of the frame.
    """

    region: Region
    detection: Detection
    box: Box

    def drift(self, box: Box) -> float:
        """Return how far any side of ``box`` has moved at most since the detection, as a fraction of the face's size."""
        original = self.box
        side_shifts = box.x0 - original.x0, box.y0 - original.y0, box.x1 - original.x1, box.y1 - original.y1
        return max(map(abs, side_shifts)) / max(original.width, original.height)


@dataclass(frozen=True)
class Face:
    """One face in one frame.

    Attributes:
        points: The landmarks, float32 ``[478, 3]``, normalised to the source frame.
        blendshapes: MediaPipe's blendshapes, float32 ``[52]``.
        box: The bounding box of the landmarks, in px of the source frame.
        score: A confidence. :class:`Landmarker` always sets it to 1, and curation's ``FaceFinder`` replaces it with the
            score of the detection that it has verified.
        enlarged: Whether the face was found in an enlarged image, where landmarks come out slightly different.
        sighting: The detection behind these landmarks, if the next frame may reuse it.
    """

    points: np.ndarray
    blendshapes: np.ndarray
    box: Box
    score: float
    enlarged: bool = False
    sighting: FittedDetection | None = field(default=None, compare=False, repr=False)


class Landmarker:
    """The face detector and landmark models of one process. Each frame is processed on its own, without smoothing.

    The faces that it returns have the lips as the mesh model places them, which sometimes parts closed lips by mistake.
    Correcting that needs the neighbouring frames, so a caller that keeps the landmarks of a track must do it, with
    :meth:`create_lip_corrector`.

    Args:
        task_file: MediaPipe's model bundle.
        runtime: What runs the models for :meth:`faces`. The attribute ``detector``, which only proposes boxes, always
            runs on LiteRT.
        blendshapes: If False, LiteRT skips the blendshape model, and the blendshapes are zero.
    """

    def __init__(self, task_file: AnyPath, runtime: Runtime = "litert", blendshapes: bool = True) -> None:
        task_file = location(task_file)
        self.detector = FaceDetector.short_range(task_file)
        self._mesh = FaceGraph(task_file, _MAX_FACES) if runtime == "mediapipe" else FaceMesh(task_file, blendshapes)
        self._task_file = task_file
        self._has_blendshapes = blendshapes or runtime == "mediapipe"
        self._lip_models: dict[Path, Network] = {}

    def create_lip_corrector(
        self, fps: float, weights: WeightsConfig | None = None, *, upscale: float = 1
    ) -> LipCorrector:
        """Return a lip corrector for one new track at this frame rate.

        ``weights.lips`` selects the version of its model, and without ``weights`` the default version is used.
        ``upscale`` is the factor by which the frames were enlarged from their source.
        """
        file = (weights or WeightsConfig()).locate("lips")
        if file not in self._lip_models:
            self._lip_models[file] = load(file.read_bytes())
        return LipCorrector(self._lip_models[file], self._blendshape_model, fps, upscale)

    @cached_property
    def _blendshape_model(self) -> BlendshapeModel | None:
        """The model for corrected landmarks. It always runs on LiteRT, because Google's package accepts only images."""
        return BlendshapeModel(self._task_file) if self._has_blendshapes else None

    def close(self) -> None:
        """Shut down MediaPipe's graph, if there is one. LiteRT's models are freed with this object."""
        if isinstance(self._mesh, FaceGraph):
            self._mesh.close()

    def faces(self, frame: np.ndarray, region: Region, min_px: int = 0) -> list[Face]:
        """Return up to two faces in ``region`` of ``frame`` (uint8 RGB ``[H, W, 3]``).

        If the region's longer side is below ``min_px``, it is first enlarged to that size.
        """
        x, y, w, h = region
        crop = frame[y : y + h, x : x + w]
        is_enlarged = max(w, h) < min_px
        if is_enlarged:
            scale = min_px / max(w, h)
            crop = cv2.resize(crop, (round(w * scale), round(h * scale)), interpolation=cv2.INTER_CUBIC)
        faces = []
        for (points, blendshapes), detection in self._fit(crop):
            frame_points, box = _map_to_frame(points, region, frame)
            fitted_detection = None if is_enlarged or detection is None else FittedDetection(region, detection, box)
            faces.append(Face(frame_points, blendshapes, box, 1.0, is_enlarged, fitted_detection))
        return faces

    def _fit(self, image: np.ndarray) -> list[tuple[tuple[np.ndarray, np.ndarray], Detection | None]]:
        """Return ``((landmarks, blendshapes), detection)`` for each face in ``image``.

        The landmarks are normalised to the image. The detection is None if Google's package is the runtime.
        """
        if isinstance(self._mesh, FaceGraph):
            return [(mesh_result, None) for mesh_result in self._mesh.fit(image)]
        detections = self.detector.detect(image, _MAX_OVERLAP)[:_MAX_FACES]
        return [
            (mesh_result, detection)
            for detection in detections
            if (mesh_result := self._mesh.fit(image, detection)) is not None
        ]

    def track_without_detector(self, frame: np.ndarray, previous_face: Face) -> Face | None:
        """Find a face again in the next frame by reusing its last detection, which saves running the detector.

        Returns None if there is no detection to reuse, if the mesh model sees no face there, or if the face has moved
        too far from where it was detected.
        """
        fitted_detection = previous_face.sighting
        if (
            fitted_detection is None
            or isinstance(self._mesh, FaceGraph)
            or fitted_detection.drift(previous_face.box) > _MAX_PREVIOUS_DRIFT
        ):
            return None
        x, y, w, h = fitted_detection.region
        if (mesh_result := self._mesh.fit(frame[y : y + h, x : x + w], fitted_detection.detection)) is None:
            return None
        points, box = _map_to_frame(mesh_result[0], fitted_detection.region, frame)
        return (
            Face(points, mesh_result[1], box, 1.0, False, fitted_detection)
            if fitted_detection.drift(box) <= _MAX_DRIFT
            else None
        )

    def follow(self, frame: np.ndarray, expected: Box) -> Face | None:
        """Search ``frame`` (uint8 RGB ``[H, W, 3]``) around the box ``expected``, and return the best matching face.

        Returns None if no face there passes :meth:`Box.continues`.
        """
        faces = self.faces(frame, expected.square(_FOLLOW_SCALE, frame.shape[1], frame.shape[0]))
        matching_faces = [face for face in faces if face.box.continues(expected)]
        return max(matching_faces, key=lambda face: face.box.iou(expected), default=None)


def _map_to_frame(points: np.ndarray, region: Region, frame: np.ndarray) -> tuple[np.ndarray, Box]:
    """Convert landmarks that are normalised to ``region`` to the whole frame, and return them with their box in px."""
    frame_points = from_region(points, region, frame.shape[1], frame.shape[0])
    return frame_points, landmark_box(frame_points, frame.shape[1], frame.shape[0])


def landmarker_file(wanted_by: str) -> Path:
    """Return the path of MediaPipe's model bundle, and fetch it if it is missing.

    Call this before starting processes that find faces, so that errors are reported here and not by them.

    Raises:
        UserError: If the bundle is unavailable. The message names ``wanted_by``, the command or config key that needs it.
    """
    return bring_to_node({"face_landmarker": wanted_by})["face_landmarker"]


def landmark_box(points: np.ndarray, width: int, height: int) -> Box:
    """Return the bounding box in px of ``points[..., 3]``, which are normalised to a frame of ``width`` × ``height`` px."""
    x = points[..., 0] * width
    y = points[..., 1] * height
    return Box(float(x.min()), float(y.min()), float(x.max()), float(y.max()))


def tile_regions(width: int, height: int, tiles: int, overlap: float) -> list[Region]:
    """Split a frame of ``width`` × ``height`` px into a grid of ``tiles`` × ``tiles`` regions, row by row.

    ``overlap`` is the fraction of a region's side that it shares with its neighbour.
    """
    frame_in_tiles = tiles - (tiles - 1) * overlap
    w = int(np.ceil(width / frame_in_tiles))
    h = int(np.ceil(height / frame_in_tiles))
    xs = np.linspace(0, width - w, tiles).round().astype(int)
    ys = np.linspace(0, height - h, tiles).round().astype(int)
    return [(int(x), int(y), w, h) for y in ys for x in xs]
