"""Detect all faces in a frame, and fit the landmarks of a tracked face.

In a whole frame, BlazeFace misses every face below about 0.2 of the frame's height. The census therefore also searches
square regions with BlazeFace's full-range model, or overlapping tiles with its short-range model, or it uses MTCNN. All
of these report false positives, so a candidate counts only if MediaPipe's FaceLandmarker finds a face in an enlarged
crop around it.

A census has two parts, for large and for small faces. A caller may run them separately, so that it can skip the second.
It then also passes *trusted* places, where recent census frames already had a face.
"""

from collections.abc import Iterable, Sequence
from dataclasses import replace
from math import ceil
from pathlib import Path
from typing import TYPE_CHECKING

import numpy as np

from faceloom.curation.character.bystanders import opposite_points
from faceloom.curation.character.config import CensusConfig
from faceloom.curation.frames.downscale import shrink_image
from faceloom.landmarks.config import TILE_OVERLAP, Runtime
from faceloom.landmarks.geometry import MESH_POINTS, read_geometry
from faceloom.landmarks.landmarker import Box, Face, Landmarker, Region, tile_regions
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

A face that is larger than the overlap is found even though it crosses a square's edge, or it is found in the whole frame.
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
        """Search a photo for faces that are too small for the census, and return them with ``known_faces``, largest first.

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
        """Return the score and box of each detection of BlazeFace's short-range model, in the frame and in any tiles."""
        height, width = frame.shape[:2]
        regions = [(0, 0, width, height)]
        if self._config.tiles > 1:
            regions += tile_regions(width, height, self._config.tiles, self._config.overlap)
        return detect_in_regions(self.landmarker.detector, frame, regions, self._config.min_confidence)

    def _detect_in_squares(self, frame: np.ndarray, detector: FaceDetector) -> list[tuple[float, Box]]:
        """Return the score and box of each detection of BlazeFace's full-range model, in the frame's search squares."""
        height, width = frame.shape[:2]
        # Shrink the frame to the size at which the model sees a square. Its own sampling would skip pixels, and miss
        # faces.
        small_frame = shrink_image(frame, round(width * FULL_RANGE_PX / min(height, width)))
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
        """Yield the faces that the landmark model finds with their centre in ``candidate``, each with ``score``."""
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
