"""What a wrong conversion does to every frame: the picture lies on its side or head, or has red and blue swapped."""

from collections import Counter
from collections.abc import Iterable, Sequence

import cv2
import numpy as np

from faceloom.curation.character._faces import FaceFinder, _detect_in_regions
from faceloom.landmarks.landmarker import Face

CONVERSION_ERROR_NAMES = ("sideways", "swapped_colours")
_LOOKS = 5
_SIDE_PX = 192
_AROUND = 2.2
_SURELY_UPRIGHT, _MARGIN = 0.88, 0.04  # scores of the detector
# Outlines in the face mesh.
_SKIN = (117, 101, 205, 187), (346, 330, 425, 411), (109, 338, 336, 107)
_EYES = (33, 160, 158, 133, 153, 144), (263, 387, 385, 362, 380, 373)
_MOUTH = (61, 37, 267, 291, 314, 84)
_NOSTRILS = (98, 327, 1, 2)
_MIDDLE = (117, 346, 425, 205, 2)
_BLUE, _BLUER = 0.12, 0.04  # logarithms of blue over red
_DARK = np.log(40)


def choose_looks(faces: Sequence[Sequence[Face]]) -> list[int]:
    """A few census frames from all over a shot; those with ``faces``, if there are several."""
    looks = [at for at, present in enumerate(faces) if present]
    looks = looks if len(looks) >= _LOOKS else [*range(len(faces))]
    return [int(part[len(part) // 2]) for part in np.array_split(looks, min(_LOOKS, len(looks)))]


def find_conversion_errors(looks: Iterable[tuple[np.ndarray, Sequence[Face]]], finder: FaceFinder) -> dict[str, float]:
    """1 for the mishap that all ``looks`` but one show. Each is a frame (uint8 RGB ``[H, W, 3]``) with its faces."""
    votes = Counter[str | None]()
    for frame, faces in looks:
        if _is_turned(frame, faces, finder):
            votes["sideways"] += 1
        else:
            votes["swapped_colours" if faces and is_swapped(frame, faces[0]) else None] += 1
        if votes[None] > 1:
            break
    return {name: float(votes[name] >= max(2, votes.total() - 1)) for name in CONVERSION_ERROR_NAMES}


def _is_turned(frame: np.ndarray, faces: Sequence[Face], finder: FaceFinder) -> bool:
    """Whether the detector is surer of the faces after a turn. Landmarks cannot tell: they fit an inverted face upright."""
    turned = 0
    shown = frame
    while not faces:
        if (turned := turned + 1) == 4:
            return False
        shown = cv2.rotate(shown, cv2.ROTATE_90_COUNTERCLOCKWISE)
        faces = finder.census(shown) if turned == 2 else finder._detect_large_faces(shown)
    squares = (face.box.square(_AROUND, shown.shape[1], shown.shape[0]) for face in faces[:2])
    crops = [cv2.resize(shown[y : y + h, x : x + w], (_SIDE_PX,) * 2) for x, y, w, h in squares]

    def score(turns: int) -> float:
        pictures = (np.ascontiguousarray(np.rot90(crop, turns - turned)) for crop in crops)
        found = (
            _detect_in_regions(finder._landmarker.detector, each, [(0, 0, _SIDE_PX, _SIDE_PX)], 0.5)
            for each in pictures
        )
        return max((sure for each in found for sure, _ in each), default=0.5)

    upright = score(0)
    return upright < _SURELY_UPRIGHT and any(score(turns) > upright + _MARGIN for turns in (1, 2, 3))


def is_swapped(frame: np.ndarray, face: Face) -> bool:
    """Whether the skin is blue, and bluest where blood makes a face reddest.

    Blue light scales all colours alike. So mouth, nostrils and shadows stay redder than eyes and highlights.
    """
    points = (face.points[:, :2] * frame.shape[1::-1]).round().clip(0, np.subtract(frame.shape[1::-1], 1))

    def read(*outlines: Sequence[int]) -> np.ndarray:
        return np.log(np.concatenate([_read_inside(frame, points[[*each]]) for each in outlines]) + 4.0)

    red, green, blue = np.median(read(*_SKIN), axis=0)
    if (skin := blue - red) < _BLUE or blue < max(green + _BLUER, _DARK):
        return False
    eyes = read(*_EYES)
    mouth = read(_MOUTH)
    nostrils = read(_NOSTRILS)
    middle = read(_MIDDLE)
    blood = mouth @ [1, -2, 1]  # the same after a swap
    lips = _blueness(mouth, blood) - _blueness(mouth, -blood)
    cues = (
        lips,
        _blueness(mouth, mouth @ [-1, 0, 1]) - skin,
        _blueness(nostrils) - skin,
        _blueness(nostrils) - _blueness(eyes, eyes[:, 1]),
        _blueness(middle) - _blueness(middle, middle[:, 1]),
    )
    # A tint may make shadows bluest too, but it leaves little of the picture less blue than skin.
    scene = frame[::8, ::8].astype(int) @ [-1, 0, 1]
    stands_out = np.percentile(scene, 20) < 0.6 * (np.exp(blue) - np.exp(red))
    return bool(stands_out and lips > 0 and np.median(cues) > _BLUER)


def _blueness(colours: np.ndarray, rank: np.ndarray | None = None) -> float:
    """The mean of blue less red in ``colours[N, 3]``, or in the quarter with the highest ``rank[N]``."""
    chosen = colours if rank is None else colours[rank >= np.percentile(rank, 75)]
    return float(np.mean(chosen[:, 2] - chosen[:, 0]))


def _read_inside(frame: np.ndarray, points: np.ndarray) -> np.ndarray:
    hull = cv2.convexHull(points.astype(np.int32))
    x, y, w, h = cv2.boundingRect(hull)
    mask = cv2.fillConvexPoly(np.zeros((h, w), np.uint8), hull - np.array([x, y], np.int32), (1,))
    return np.asarray(frame[y : y + h, x : x + w][mask > 0])
