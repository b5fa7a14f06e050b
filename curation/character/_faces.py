"""Faces in frames: the census that finds all of them, and the landmarks of the one that is followed.

In a whole frame, BlazeFace misses every face below about 0.2 of the frame's height. So the census also searches squares with
its full-range network, or overlapping tiles, or uses MTCNN. All report faces where there are none. A candidate counts only if
FaceLandmarker finds a face in an enlarged crop around it.
"""

from collections.abc import Iterable, Sequence
from dataclasses import replace
from math import ceil
from pathlib import Path
from typing import TYPE_CHECKING, Any, Literal, Self

import numpy as np
from pydantic import Field, model_validator

from faceloom.config import Section
from faceloom.curation._frames.shrinking import shrunk
from faceloom.curation.character._bystanders import opposite_points
from faceloom.landmarks.face_networks import FULL_RANGE_PX, FaceDetector
from faceloom.landmarks.geometry import MESH_POINTS, read_geometry
from faceloom.landmarks.landmarker import TILE_OVERLAP, Box, Face, Landmarker, Region, Runtime, tile_regions
from faceloom.weights.models import model_path

if TYPE_CHECKING:
    from faceloom.curation.character._mtcnn import Mtcnn

_MAX_OVERLAP = 0.3  # between the boxes of two faces in one tile
# Between the landmarks of a face and of its mirror image, by its size. Faces have up to 0.02, or 0.05 at 13 px; hands 0.07.
_MAX_MIRROR_SHIFT = 0.05
_SQUARE_OVERLAP = 0.2  # share of a square's side; larger faces are found although it cuts them, or in the whole frame
# The full-range network is less sure of a face: at this share of the other's score, it finds as many from 0.10 of the height.
_FULL_RANGE_SCORE = 0.6
_PHOTO_TILES = 8
_IN_PLACE = 0.7  # overlap
FULL_RANGE_FILE = "face_detection_full_range"
MTCNN_FILES = ("mtcnn-pnet", "mtcnn-rnet", "mtcnn-onet")


class CensusConfig(Section):
    """Who is in the picture: a search for faces, ``fps`` times per second."""

    fps: float = Field(2.0, gt=0)
    """Census frames per second."""
    detector: Literal["blazeface", "mtcnn", "both"] = "blazeface"
    """``blazeface`` finds faces from 0.10 of the frame's height. A second character is at least that high, unless the main
    face is below 0.26. ``mtcnn`` finds faces from 0.04, but takes three times as long and loads torch in every worker.
    ``both`` uses MTCNN only where no face is above ``small_main_share``; use it for full-body footage. Measured with
    bench/filtering/census.py."""
    small_main_share: float = Field(0.26, gt=0, le=1)
    """With ``detector: both``, MTCNN runs if no face has at least this height, as a share of the frame's. If the main face is
    smaller, a second character (``character.second_face_area`` 0.15) can be too small for BlazeFace."""
    tiles: int = Field(0, ge=0)
    """How BlazeFace searches for small faces. 0: with its full-range network, in squares of the frame's shorter side. 1 or
    more: with its short-range network, in this number of tiles per side. Of faces at 0.10 of the frame's height, where they
    begin to count as second characters, 0 and 4 find all, and 3 finds two in three. 4 takes 1.5 times as long as 0."""
    overlap: float = Field(TILE_OVERLAP, ge=0, lt=1)
    """Share of a tile's side that the next tile also covers. If only this is set, ``tiles`` is 4."""
    min_confidence: float = 0.5
    """Minimum BlazeFace score of a candidate. Candidates below it are not verified."""
    mtcnn_min_share: float = Field(0.07, gt=0, le=1)
    """Smallest face that MTCNN searches for, hair and chin included, as a share of the frame's height. 0.05 finds faces from
    0.03 and takes a third longer; 0.1 finds them from 0.08."""
    mtcnn_min_confidence: float = Field(0.95, ge=0.7, le=1)
    """Minimum MTCNN score of a candidate. Candidates below it are not verified."""
    verify_scale: float = Field(2.2, ge=1)
    """Size of the crop in which a candidate is verified, as a multiple of its box."""
    verify_min_px: int = Field(256, ge=1)
    """Minimum size of the crop in which a candidate is verified, in px. Smaller crops are enlarged."""
    rest: bool = Field(False, exclude_if=lambda rest: not rest)
    """Whether detection is skipped between census frames while a followed face stays in place. The landmarks are still fitted
    in every frame."""
    skim: bool = Field(False, exclude_if=lambda skim: not skim)
    """Whether small faces and silhouettes are searched for in only every second census frame, until a shot shows somebody
    else. What a single census frame shows may then be missed. A face that stays in place is also verified less."""

    @model_validator(mode="before")
    @classmethod
    def _overlap_asks_for_tiles(cls, data: Any) -> Any:
        # The first release had 4 tiles by default, so its configurations may set only their overlap.
        return {"tiles": 4, **data} if isinstance(data, dict) and "overlap" in data else data

    @model_validator(mode="after")
    def _overlap_has_tiles(self) -> Self:
        if self.tiles == 0 and self.overlap != TILE_OVERLAP:
            raise ValueError("overlap has no effect with tiles: 0; set tiles to 2 or more, or leave overlap out")
        return self

    @property
    def searches_squares(self) -> bool:
        """Whether BlazeFace's full-range network is needed."""
        return self.detector != "mtcnn" and self.tiles == 0


class FaceFinder:
    """The detector and the landmarker of one process.

    Neither smooths (IMAGE mode), so the result of a frame depends on that frame alone.
    """

    def __init__(self, task_file: Path, config: CensusConfig, runtime: Runtime = "litert") -> None:
        self._config = config
        self._landmarker = Landmarker(task_file, runtime)
        self._opposite = opposite_points(read_geometry(task_file))
        self._full_range: FaceDetector | None = None
        if config.searches_squares:
            self._full_range = FaceDetector.full_range(model_path(FULL_RANGE_FILE, "census.tiles"))
        self._mtcnn: Mtcnn | None = None
        if config.detector != "blazeface":
            from faceloom.curation.character import _mtcnn as mtcnn  # imports torch, which other workers do not need

            self._mtcnn = mtcnn.Mtcnn(*(model_path(name, "census.detector") for name in MTCNN_FILES))

    def close(self) -> None:
        """Free the networks."""
        self._landmarker.close()

    def census(self, frame: np.ndarray) -> list[Face]:
        """Every verified face of ``frame`` (uint8 RGB ``[H, W, 3]``), largest first."""
        return self._complete_census(frame, self._detect_large_faces(frame))

    def _detect_large_faces(self, frame: np.ndarray, trusted: Sequence[Box] = ()) -> list[Face]:
        """The first part of a census, which finds large faces. Those in ``trusted`` places need no mirror image."""
        faces: list[Face] = []
        if self._config.detector != "mtcnn":
            self._confirm(frame, self._on_tiles(frame), faces, trusted=trusted)
        return faces

    def _complete_census(self, frame: np.ndarray, known: list[Face], trusted: Sequence[Box] = ()) -> list[Face]:
        """The rest of the census, after a glance has found the ``known`` faces."""
        faces = [*known]
        if self._full_range is not None:
            self._confirm(frame, self._detect_in_squares(frame, self._full_range), faces, unsure=True, trusted=trusted)
        if self._mtcnn is not None and not any(self._is_large(face, frame) for face in faces):
            least = self._config.mtcnn_min_share * len(frame)
            self._confirm(frame, self._mtcnn.detect(frame, least, self._config.mtcnn_min_confidence), faces)
        return sorted(faces, key=lambda face: -face.box.area)

    def _add_small_faces(self, photo: np.ndarray, known: list[Face]) -> list[Face]:
        """The ``known`` faces and much smaller ones, largest first. In a photo, these may still have many pixels."""
        faces = [*known]
        regions = tile_regions(photo.shape[1], photo.shape[0], _PHOTO_TILES, TILE_OVERLAP)
        candidates = _detect_in_regions(self._landmarker.detector, photo, regions, self._config.min_confidence)
        self._confirm(photo, candidates, faces, unsure=True)
        return sorted(faces, key=lambda face: -face.box.area)

    def _is_large(self, face: Face, frame: np.ndarray) -> bool:
        return self._config.detector == "both" and face.box.height >= self._config.small_main_share * len(frame)

    def _confirm(
        self,
        frame: np.ndarray,
        candidates: list[tuple[float, Box]],
        faces: list[Face],
        unsure: bool = False,
        trusted: Sequence[Box] = (),
    ) -> None:
        """Add to ``faces`` those ``candidates`` that are faces and not yet in the list.

        Candidates of an ``unsure`` detector are looked at more closely, even if there is no other face.
        """
        # Larger ones first: a whole face is then verified before the tiles' guesses at its parts, which it covers.
        for score, box in sorted(candidates, key=lambda c: (-c[1].area, -c[0])):
            if any(face.box.holds(box.centre) for face in faces):
                continue
            for face in self._verify(frame, box, score):
                if any(known.box.iou(face.box) > 0.3 or known.box.holds(face.box.centre) for known in faces):
                    continue
                # Next to a face, hands and patterns are often taken for another one, but not for the same one in their mirror
                # image.
                if not (faces or unsure) or is_among(face.box, trusted) or self._same_in_mirror_image(frame, face):
                    faces.append(face)

    def _on_tiles(self, frame: np.ndarray) -> list[tuple[float, Box]]:
        """Score and box of everything that BlazeFace takes for a face, in the frame and its tiles."""
        height, width = frame.shape[:2]
        regions = [(0, 0, width, height)]
        if self._config.tiles > 1:
            regions += tile_regions(width, height, self._config.tiles, self._config.overlap)
        return _detect_in_regions(self._landmarker.detector, frame, regions, self._config.min_confidence)

    def _detect_in_squares(self, frame: np.ndarray, detector: FaceDetector) -> list[tuple[float, Box]]:
        """The same for BlazeFace's full-range network, in squares of the shorter side."""
        height, width = frame.shape[:2]
        # The network sees a square at this size. What it skips would make it miss faces.
        small = shrunk(frame, round(width * FULL_RANGE_PX / min(height, width)))
        least = _FULL_RANGE_SCORE * self._config.min_confidence
        return _detect_in_regions(detector, small, _squares(*small.shape[1::-1]), least, width / small.shape[1])

    def follow(self, frame: np.ndarray, expected: Box) -> Face | None:
        """The face in ``frame`` that continues ``expected``, or None."""
        return self._landmarker.follow(frame, expected)

    def _track_without_detector(self, frame: np.ndarray, before: Face) -> Face | None:
        """The face ``before`` in the next ``frame``, without the detector; None if it has moved too far for that."""
        return self._landmarker._track_without_detector(frame, before)

    def _same_in_mirror_image(self, frame: np.ndarray, face: Face) -> bool:
        """Whether the mirror image of the picture around ``face`` has the mirror image of its landmarks."""
        size = np.array([frame.shape[1], frame.shape[0]])
        x, y, w, h = face.box.square(self._config.verify_scale, frame.shape[1], frame.shape[0])
        mirrored = frame[y : y + h, x : x + w][:, ::-1]
        points = face.points[:MESH_POINTS, :2] * size - [x, y]
        for found in self._landmarker.faces(mirrored, (0, 0, w, h), self._config.verify_min_px):
            back = np.array([w, 0]) + found.points[self._opposite, :2] * [-w, h]
            if np.linalg.norm(points - back, axis=1).mean() < _MAX_MIRROR_SHIFT * np.sqrt(face.box.area):
                return True
        return False

    def _verify(self, frame: np.ndarray, candidate: Box, score: float) -> Iterable[Face]:
        height, width = frame.shape[:2]
        region = candidate.square(self._config.verify_scale, width, height)
        for face in self._landmarker.faces(frame, region, self._config.verify_min_px):
            if candidate.holds(face.box.centre):
                yield replace(face, score=score)


def is_among(box: Box, places: Iterable[Box]) -> bool:
    """Whether ``box`` is in one of these ``places``."""
    return any(box.iou(place) >= _IN_PLACE for place in places)


def _detect_in_regions(
    detector: FaceDetector, picture: np.ndarray, regions: Iterable[Region], min_score: float, scale: float = 1.0
) -> list[tuple[float, Box]]:
    """Score and box of everything that the ``detector`` takes for a face in one of the ``regions`` of a ``picture``.

    The boxes are those in a picture that is ``scale`` times as large, in whole px.
    """
    candidates = []
    for x, y, w, h in regions:
        for found in detector.detect(picture[y : y + h, x : x + w], _MAX_OVERLAP, min_score):
            corner, size = np.clip([found.corners[0], found.corners[1] - found.corners[0]], 0, [w, h])
            corner += (x, y)
            (left, top), (across, down) = (scale * np.stack([corner, size])).astype(int).tolist()
            candidates.append((found.score, Box(left, top, left + across, top + down)))
    return candidates


def _squares(width: int, height: int) -> list[Region]:
    """Squares of the shorter side that cover a picture along its longer one and overlap."""
    side = min(width, height)
    longer = max(width, height)
    count = max(1, ceil((longer / side - _SQUARE_OVERLAP) / (1 - _SQUARE_OVERLAP)))
    starts = np.linspace(0, longer - side, count).round().astype(int).tolist()
    return [(start, 0, side, side) if width >= height else (0, start, side, side) for start in starts]
