"""Detect all faces in a frame, and fit the landmarks of a tracked face.

The search for all faces is called the *census*, and runs on sparse frames. In a whole frame, BlazeFace misses every
face below about 0.2 of the frame's height. The census therefore also searches square regions with BlazeFace's
full-range model, or overlapping tiles with its short-range model, or it uses MTCNN. All of these report false
positives, so a candidate counts only if MediaPipe's FaceLandmarker finds a face in an enlarged crop around it.

A census has two parts, for large and for small faces. A caller may run them separately, so that it
can skip the second. It then also passes *trusted* places, where recent census frames already had a face.
"""

from collections.abc import Iterable, Sequence
from dataclasses import replace
from math import ceil
from pathlib import Path
from typing import TYPE_CHECKING, Any, Literal, Self

import numpy as np
from pydantic import Field, model_validator

from faceloom.config import Section
from faceloom.curation.character.bystanders import opposite_points
from faceloom.curation.frames.shrinking import shrunk
from faceloom.landmarks.geometry import MESH_POINTS, read_geometry
from faceloom.landmarks.landmarker import TILE_OVERLAP, Box, Face, Landmarker, Region, Runtime, tile_regions
from faceloom.landmarks.mediapipe.face_networks import FULL_RANGE_PX, FaceDetector
from faceloom.weights.models import model_path

if TYPE_CHECKING:
    from faceloom.curation.character.mtcnn import Mtcnn

_MAX_OVERLAP = 0.3
"""The largest overlap between the boxes of two detections in one tile."""
_MAX_MIRROR_SHIFT = 0.05
"""The largest mean distance between a face's landmarks and those fitted to its mirror image, as a fraction of its size.

Real faces have up to 0.02, or 0.05 at a size of 13 px. Hands have 0.07.
"""
_SQUARE_OVERLAP = 0.2
"""The minimum overlap of neighbouring search squares, as a fraction of their side.

A face that is larger than the overlap is found even though a square cuts it, or it is found in the whole frame.
"""
_FULL_RANGE_SCORE_FACTOR = 0.6
"""The factor on ``census.min_confidence`` for the full-range model, whose scores are lower.

With this factor, it finds as many faces from 0.10 of the frame's height as the short-range model.
"""
_PHOTO_TILES = 8
"""The number of tiles per side in which a photo is searched for very small faces."""
_MIN_SAME_PLACE_IOU = 0.7
"""Two boxes count as the same place from this intersection over union."""
FULL_RANGE_FILE = "face_detection_full_range"
"""The name of BlazeFace's full-range model in ``faceloom/weights/models.toml``."""
MTCNN_FILES = ("mtcnn-pnet", "mtcnn-rnet", "mtcnn-onet")
"""The names of MTCNN's three models in ``faceloom/weights/models.toml``."""


class CensusConfig(Section):
    """Who is in the picture: a search for faces, ``fps`` times per second."""

    fps: float = Field(2.0, gt=0)
    """Number of frames per second on which face detection runs. The ``census`` settings control this sparse face
    detection."""
    detector: Literal["blazeface", "mtcnn", "both"] = "blazeface"
    """The face detector. ``blazeface`` detects faces that are at least 0.10 of the frame's height, which includes every
    face that counts as a second person unless the main face is below 0.26. ``mtcnn`` detects faces down to 0.04, but
    takes three times as long and loads torch in every worker. ``both`` runs MTCNN only if no face reaches
    ``small_main_share``; use it for full-body footage. These figures were measured with bench/filtering/census.py."""
    small_main_share: float = Field(0.26, gt=0, le=1)
    """With ``detector: both``, MTCNN runs if no face is at least this high, as a fraction of the frame's height. If the
    main face is smaller, a face that counts as a second person (``character.second_face_area`` 0.15) can be too small
    for BlazeFace."""
    tiles: int = Field(0, ge=0)
    """How BlazeFace searches for small faces. With 0, its full-range model runs on squares as large as the frame's
    shorter side. With 1 or more, its short-range model runs on this many tiles per side. Faces begin to count as a
    second person at 0.10 of the frame's height; 0 and 4 detect all faces of that size, and 3 detects two in three. 4
    takes 1.5 times as long as 0."""
    overlap: float = Field(TILE_OVERLAP, ge=0, lt=1)
    """Overlap between neighbouring tiles, as a fraction of a tile's side. If you set this without ``tiles``, then
    ``tiles`` is 4."""
    min_confidence: float = 0.5
    """Minimum BlazeFace score of a candidate face. Candidates with a lower score are discarded without verification."""
    mtcnn_min_share: float = Field(0.07, gt=0, le=1)
    """Height of the smallest face that MTCNN searches for, including hair and chin, as a fraction of the frame's
    height. With 0.05, it detects faces down to 0.03 and takes a third longer; with 0.1, it detects faces down to
    0.08."""
    mtcnn_min_confidence: float = Field(0.95, ge=0.7, le=1)
    """Minimum MTCNN score of a candidate face. Candidates with a lower score are discarded without verification."""
    verify_scale: float = Field(2.2, ge=1)
    """Size of the crop in which a candidate face is verified, as a multiple of its bounding box."""
    verify_min_px: int = Field(256, ge=1)
    """Minimum size of the crop in which a candidate face is verified, in pixels. Smaller crops are upscaled."""
    rest: bool = True
    """Whether to skip detection between the regular face detection frames while a tracked face stays in place.
    Landmarks are still fitted in every frame."""

    @model_validator(mode="before")
    @classmethod
    def _overlap_asks_for_tiles(cls, data: Any) -> Any:
        """Let ``tiles`` default to 4 if ``overlap`` is set."""
        # The first release had 4 tiles by default, so its configurations may set only their overlap.
        return {"tiles": 4, **data} if isinstance(data, dict) and "overlap" in data else data

    @model_validator(mode="after")
    def _overlap_has_tiles(self) -> Self:
        """Refuse a non-default ``overlap`` together with ``tiles: 0``, where it would have no effect."""
        if self.tiles == 0 and self.overlap != TILE_OVERLAP:
            raise ValueError("overlap has no effect with tiles: 0; set tiles to 2 or more, or remove overlap")
        return self

    @property
    def searches_squares(self) -> bool:
        """Whether square regions are searched, which needs BlazeFace's full-range model."""
        return self.detector != "mtcnn" and self.tiles == 0


class FaceFinder:
    """The face detectors and the landmark model of one process.

    None of them smooths over time (MediaPipe's IMAGE mode), so detection in a frame depends on that frame alone.

    Args:
        task_file: MediaPipe's FaceLandmarker model bundle.
        runtime: The library that runs the landmark models.
    """

    def __init__(self, task_file: Path, config: CensusConfig, runtime: Runtime = "litert") -> None:
        self._config = config
        self.landmarker = Landmarker(task_file, runtime)
        self._opposite_indices = opposite_points(read_geometry(task_file))
        self._full_range: FaceDetector | None = None
        if config.searches_squares:
            self._full_range = FaceDetector.full_range(model_path(FULL_RANGE_FILE, "census.tiles"))
        self._mtcnn: Mtcnn | None = None
        if config.detector != "blazeface":
            from faceloom.curation.character import mtcnn

            self._mtcnn = mtcnn.Mtcnn(*(model_path(name, "census.detector") for name in MTCNN_FILES))

    def close(self) -> None:
        """Close the landmark model."""
        self.landmarker.close()

    def census(self, frame: np.ndarray) -> list[Face]:
        """Return every verified face in ``frame`` (uint8 RGB ``[H, W, 3]``), largest first."""
        return self.complete_census(frame, self.detect_large_faces(frame))

    def detect_large_faces(self, frame: np.ndarray, trusted: Sequence[Box] = ()) -> list[Face]:
        """Run the first part of a census, which finds large faces with BlazeFace's short-range model.

        The result is empty if MTCNN is the only detector.

        Args:
            trusted: Places where a face is accepted without the check of its mirror image.
        """
        faces: list[Face] = []
        if self._config.detector != "mtcnn":
            self._add_verified_faces(frame, self._detect_in_tiles(frame), faces, trusted=trusted)
        return faces

    def complete_census(self, frame: np.ndarray, known_faces: list[Face], trusted: Sequence[Box] = ()) -> list[Face]:
        """Run the second part of a census, which searches for small faces, and return all faces, largest first.

        Args:
            known_faces: The result of :meth:`detect_large_faces` for this frame.
            trusted: Places where a detection of the full-range model is accepted without the check of its mirror image.
        """
        faces = [*known_faces]
        if self._full_range is not None:
            self._add_verified_faces(
                frame, self._detect_in_squares(frame, self._full_range), faces, is_unreliable=True, trusted=trusted
            )
        if self._mtcnn is not None and not any(self._is_large(face, frame) for face in faces):
            min_face_px = self._config.mtcnn_min_share * len(frame)
            self._add_verified_faces(
                frame, self._mtcnn.detect(frame, min_face_px, self._config.mtcnn_min_confidence), faces
            )
        return sorted(faces, key=lambda face: -face.box.area)

    def add_small_faces(self, photo: np.ndarray, known_faces: list[Face]) -> list[Face]:
        """Search a photo for much smaller faces than the census finds, and return them with ``known_faces``, largest
        first.

        In a photo, such faces may still have many pixels.
        """
        faces = [*known_faces]
        regions = tile_regions(photo.shape[1], photo.shape[0], _PHOTO_TILES, TILE_OVERLAP)
        candidates = detect_in_regions(self.landmarker.detector, photo, regions, self._config.min_confidence)
        self._add_verified_faces(photo, candidates, faces, is_unreliable=True)
        return sorted(faces, key=lambda face: -face.box.area)

    def _is_large(self, face: Face, frame: np.ndarray) -> bool:
        """Return whether ``face`` is large enough to skip MTCNN, which is only done with ``census.detector=both``."""
        return self._config.detector == "both" and face.box.height >= self._config.small_main_share * len(frame)

    def _add_verified_faces(
        self,
        frame: np.ndarray,
        candidates: list[tuple[float, Box]],
        faces: list[Face],
        is_unreliable: bool = False,
        trusted: Sequence[Box] = (),
    ) -> None:
        """Verify the candidates, and append to ``faces`` those that are real faces and not yet in the list.

        Args:
            candidates: The score and box of each detection.
            is_unreliable: The detector gives many false positives, so check the mirror image even of a frame's first
                face.
            trusted: Places where a face is accepted without the check of its mirror image.
        """
        # Take larger boxes first. A whole face is then verified before the tiles' detections of its parts, which it
        # covers.
        for score, box in sorted(candidates, key=lambda candidate: (-candidate[1].area, -candidate[0])):
            # Skip a face that is already known. This is checked before the verification, and again with the fitted box.
            if any(face.box.holds(box.centre) for face in faces):
                continue
            for face in self._verify_candidate(frame, box, score):
                if any(
                    known_face.box.iou(face.box) > 0.3 or known_face.box.holds(face.box.centre) for known_face in faces
                ):
                    continue
                # Next to a face, hands and patterns are often mistaken for another face. Unlike a real face, they do
                # not give the same landmarks when the image is mirrored.
                if (
                    not (faces or is_unreliable)
                    or is_among(face.box, trusted)
                    or self._same_in_mirror_image(frame, face)
                ):
                    faces.append(face)

    def _detect_in_tiles(self, frame: np.ndarray) -> list[tuple[float, Box]]:
        """Return the score and box of each detection of BlazeFace's short-range model, in the whole frame and in any
        tiles.
        """
        height, width = frame.shape[:2]
        regions = [(0, 0, width, height)]
        if self._config.tiles > 1:
            regions += tile_regions(width, height, self._config.tiles, self._config.overlap)
        return detect_in_regions(self.landmarker.detector, frame, regions, self._config.min_confidence)

    def _detect_in_squares(self, frame: np.ndarray, detector: FaceDetector) -> list[tuple[float, Box]]:
        """Return the score and box of each detection of BlazeFace's full-range model, in squares of the frame's shorter
        side.
        """
        height, width = frame.shape[:2]
        # Shrink the frame to the size at which the model sees a square. Its own sampling would skip pixels, and miss
        # faces.
        small_frame = shrunk(frame, round(width * FULL_RANGE_PX / min(height, width)))
        min_score = _FULL_RANGE_SCORE_FACTOR * self._config.min_confidence
        return detect_in_regions(
            detector,
            small_frame,
            _list_search_squares(*small_frame.shape[1::-1]),
            min_score,
            width / small_frame.shape[1],
        )

    def follow(self, frame: np.ndarray, expected: Box) -> Face | None:
        """Return the face in ``frame`` that continues a track at the box ``expected``, or None if there is none."""
        return self.landmarker.follow(frame, expected)

    def track_without_detector(self, frame: np.ndarray, before: Face) -> Face | None:
        """Fit the landmarks in ``frame`` by reusing the detection of the face in the previous frame.

        Returns None if that detection cannot be reused, for example because the face has moved too far.
        """
        return self.landmarker.track_without_detector(frame, before)

    def _same_in_mirror_image(self, frame: np.ndarray, face: Face) -> bool:
        """Return whether mirroring the image around ``face`` gives the mirror image of its landmarks, as for a real face."""
        size = np.array([frame.shape[1], frame.shape[0]])
        x, y, w, h = face.box.square(self._config.verify_scale, frame.shape[1], frame.shape[0])
        mirrored_crop = frame[y : y + h, x : x + w][:, ::-1]
        points = face.points[:MESH_POINTS, :2] * size - [x, y]
        for mirrored_face in self.landmarker.faces(mirrored_crop, (0, 0, w, h), self._config.verify_min_px):
            # Flip the landmarks back, in px of the crop, and swap each with its counterpart on the other side of the
            # face.
            unmirrored_points = np.array([w, 0]) + mirrored_face.points[self._opposite_indices, :2] * [-w, h]
            if np.linalg.norm(points - unmirrored_points, axis=1).mean() < _MAX_MIRROR_SHIFT * np.sqrt(face.box.area):
                return True
        return False

    def _verify_candidate(self, frame: np.ndarray, candidate: Box, score: float) -> Iterable[Face]:
        """Yield the faces that the landmark model finds with their centre in ``candidate``, each with the detector's
        score.
        """
        height, width = frame.shape[:2]
        region = candidate.square(self._config.verify_scale, width, height)
        for face in self.landmarker.faces(frame, region, self._config.verify_min_px):
            if candidate.holds(face.box.centre):
                yield replace(face, score=score)


def is_among(box: Box, places: Iterable[Box]) -> bool:
    """Return whether ``box`` nearly coincides with one of the boxes in ``places``."""
    return any(box.iou(place) >= _MIN_SAME_PLACE_IOU for place in places)


def detect_in_regions(
    detector: FaceDetector, image: np.ndarray, regions: Iterable[Region], min_score: float, scale: float = 1.0
) -> list[tuple[float, Box]]:
    """Run ``detector`` on each region of an image, and return the score and box of every detection.

    Args:
        scale: The factor from the coordinates of ``image`` to those of the returned boxes, which are in whole px.
    """
    candidates = []
    for x, y, w, h in regions:
        for detection in detector.detect(image[y : y + h, x : x + w], _MAX_OVERLAP, min_score):
            corner, size = np.clip([detection.corners[0], detection.corners[1] - detection.corners[0]], 0, [w, h])
            corner += (x, y)
            (left, top), (box_width, box_height) = (scale * np.stack([corner, size])).astype(int).tolist()
            candidates.append((detection.score, Box(left, top, left + box_width, top + box_height)))
    return candidates


def _list_search_squares(width: int, height: int) -> list[Region]:
    """Return overlapping squares of the image's shorter side that together cover the image."""
    side = min(width, height)
    longer_side = max(width, height)
    num_squares = max(1, ceil((longer_side / side - _SQUARE_OVERLAP) / (1 - _SQUARE_OVERLAP)))
    starts = np.linspace(0, longer_side - side, num_squares).round().astype(int).tolist()
    return [(start, 0, side, side) if width >= height else (0, start, side, side) for start in starts]
