"""Detect wrong conversions that affect every frame: the image is sideways or upside down, or has red and blue swapped.

The checks run on a few *looks*, which are sampled from the *census frames*, the sparse frames in which all faces are
detected.
"""

from collections import Counter
from collections.abc import Iterable, Sequence

import cv2
import numpy as np

from faceloom.curation.character.faces import FaceFinder, detect_in_regions
from faceloom.landmarks.landmarker import Face
from faceloom.landmarks.topology import (
    BELOW_NOSE_TIP,
    CHEEK_CENTRES,
    CHEEK_PATCHES,
    CHEEKBONES,
    EYE_HEXAGONS,
    FOREHEAD_PATCH,
    MOUTH_HEXAGON,
    NOSE_BASE,
    NOSE_WINGS,
)

CONVERSION_ERROR_NAMES = ("sideways", "swapped_colours")
"""The keys of the result of :func:`find_conversion_errors`. ``sideways`` includes upside down."""
_NUM_LOOKS = 5
"""The number of frames that are checked in a shot."""
_SIDE_PX = 192
"""The width and height of the crop in which the orientation of a face is scored."""
_CROP_SCALE = 2.2
"""The side of the crop around a face, as a multiple of the longer side of its box."""
_SURELY_UPRIGHT_SCORE = 0.88
"""From this detector score, a face counts as upright without trying rotations."""
_MIN_SCORE_GAIN = 0.04
"""A rotation must raise the detector's score by more than this."""
# The following regions of the face are given by their outlines in the face mesh.
_SKIN = (*CHEEK_PATCHES, FOREHEAD_PATCH)
_NOSTRILS = (*NOSE_WINGS, BELOW_NOSE_TIP, NOSE_BASE)
_MIDDLE = (*CHEEKBONES, *reversed(CHEEK_CENTRES), NOSE_BASE)
_MIN_SKIN_BLUENESS = 0.12
"""The minimum logarithm of blue over red in skin whose channels are swapped."""
_MIN_BLUENESS_LEAD = 0.04
"""The minimum difference, in logarithms of colour ratios, by which one colour counts as bluer than another."""
_MIN_LOG_BLUE = np.log(40)
"""The logarithm of the blue level below which skin is too dark to judge."""


def choose_looks(faces: Sequence[Sequence[Face]]) -> list[int]:
    """Return the indices of up to five census frames that are spread over a shot, given the faces of each census frame.

    If at least five frames show a face, the choice is limited to those.
    """
    indices = [index for index, frame_faces in enumerate(faces) if frame_faces]
    indices = indices if len(indices) >= _NUM_LOOKS else [*range(len(faces))]
    return [int(group[len(group) // 2]) for group in np.array_split(indices, min(_NUM_LOOKS, len(indices)))]


def find_conversion_errors(looks: Iterable[tuple[np.ndarray, Sequence[Face]]], finder: FaceFinder) -> dict[str, float]:
    """Return, for each kind of conversion error, 1.0 if the frames show it and 0.0 otherwise.

    At least two frames must show the error, and at most one may fail to.

    Args:
        looks: Pairs of a frame (uint8 RGB ``[H, W, 3]``) and its faces.
    """
    votes = Counter[str | None]()
    for frame, faces in looks:
        if is_rotated(frame, faces, finder):
            votes["sideways"] += 1
        else:
            votes["swapped_colours" if faces and is_swapped(frame, faces[0]) else None] += 1
        if votes[None] > 1:
            break
    return {name: float(votes[name] >= max(2, votes.total() - 1)) for name in CONVERSION_ERROR_NAMES}


def is_rotated(frame: np.ndarray, faces: Sequence[Face], finder: FaceFinder) -> bool:
    """Return whether the face detector is more confident after the frame is rotated by a multiple of 90°.

    Landmarks cannot decide this, because they fit an upside-down face as an upright one.
    """
    num_turns = 0
    rotated = frame

    # Without faces, rotate the frame until some are found. Upside down, it gets the full search (``census``). Sideways,
    # only large faces are looked for.
    while not faces:
        if (num_turns := num_turns + 1) == 4:
            return False
        rotated = cv2.rotate(rotated, cv2.ROTATE_90_COUNTERCLOCKWISE)
        faces = finder.census(rotated) if num_turns == 2 else finder.detect_large_faces(rotated)

    # Score the first two faces. Rotations are counted from the original frame, so the turns made above are subtracted.
    # The detector reports nothing below a score of 0.5, which therefore also stands for no detection.
    squares = (face.box.square(_CROP_SCALE, rotated.shape[1], rotated.shape[0]) for face in faces[:2])
    crops = [cv2.resize(rotated[y : y + h, x : x + w], (_SIDE_PX,) * 2) for x, y, w, h in squares]

    def score_rotation(turns: int) -> float:
        images = (np.ascontiguousarray(np.rot90(crop, turns - num_turns)) for crop in crops)
        detections_per_image = (
            detect_in_regions(finder.landmarker.detector, image, [(0, 0, _SIDE_PX, _SIDE_PX)], 0.5) for image in images
        )
        return max((score for detections in detections_per_image for score, _ in detections), default=0.5)

    upright_score = score_rotation(0)
    return upright_score < _SURELY_UPRIGHT_SCORE and any(
        score_rotation(turns) > upright_score + _MIN_SCORE_GAIN for turns in (1, 2, 3)
    )


def is_swapped(frame: np.ndarray, face: Face) -> bool:
    """Return whether red and blue are swapped: the skin is blue, and bluest where blood makes a real face reddest.

    This tells a swap from blue light, which scales all colours alike. In blue light, the mouth, the nostrils and
    shadows stay redder than the eyes and highlights.
    """
    points = (face.points[:, :2] * frame.shape[1::-1]).round().clip(0, np.subtract(frame.shape[1::-1], 1))

    def read_log_colours(*outlines: Sequence[int]) -> np.ndarray:
        pixels = np.concatenate([_read_pixels_in_hull(frame, points[[*outline]]) for outline in outlines])
        return np.asarray(np.log(pixels + 4.0))

    # The skin must be bluer than it is red or green, and bright enough to judge.
    red, green, blue = np.median(read_log_colours(*_SKIN), axis=0)
    if (skin_blueness := blue - red) < _MIN_SKIN_BLUENESS or blue < max(green + _MIN_BLUENESS_LEAD, _MIN_LOG_BLUE):
        return False
    eyes = read_log_colours(*EYE_HEXAGONS)
    mouth = read_log_colours(MOUTH_HEXAGON)
    nostrils = read_log_colours(_NOSTRILS)
    middle = read_log_colours(_MIDDLE)
    blood_index = mouth @ [1, -2, 1]  # red plus blue over green, which a swap does not change

    # Each cue is positive if what should be redder is bluer. In order, they compare the mouth's most and least
    # blood-coloured pixels, the mouth's bluest pixels and the skin, the nostrils and the skin, the nostrils and the
    # eyes' brightest pixels, and the middle of the face and its highlights.
    lip_cue = _measure_blueness(mouth, blood_index) - _measure_blueness(mouth, -blood_index)
    cues = (
        lip_cue,
        _measure_blueness(mouth, mouth @ [-1, 0, 1]) - skin_blueness,
        _measure_blueness(nostrils) - skin_blueness,
        _measure_blueness(nostrils) - _measure_blueness(eyes, eyes[:, 1]),
        _measure_blueness(middle) - _measure_blueness(middle, middle[:, 1]),
    )
    # A tint may also make shadows bluest, but it leaves little of the image less blue than the skin.
    scene_blueness = frame[::8, ::8].astype(int) @ [-1, 0, 1]
    stands_out = np.percentile(scene_blueness, 20) < 0.6 * (np.exp(blue) - np.exp(red))
    return bool(stands_out and lip_cue > 0 and np.median(cues) > _MIN_BLUENESS_LEAD)


def _measure_blueness(colours: np.ndarray, rank: np.ndarray | None = None) -> float:
    """Return the mean of blue minus red in ``colours[N, 3]``, or only in the quarter with the highest ``rank[N]``."""
    selected = colours if rank is None else colours[rank >= np.percentile(rank, 75)]
    return float(np.mean(selected[:, 2] - selected[:, 0]))


def _read_pixels_in_hull(frame: np.ndarray, points: np.ndarray) -> np.ndarray:
    """Return the pixels ``[N, 3]`` of ``frame`` that lie in the convex hull of ``points``, which are in px."""
    hull = cv2.convexHull(points.astype(np.int32))
    x, y, w, h = cv2.boundingRect(hull)
    mask = cv2.fillConvexPoly(np.zeros((h, w), np.uint8), hull - np.array([x, y], np.int32), (1,))
    return np.asarray(frame[y : y + h, x : x + w][mask > 0])
