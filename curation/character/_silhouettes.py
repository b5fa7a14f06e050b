"""Finds the people beside a face by their silhouettes, so that a crop can leave out those who show no face.

MediaPipe's selfie segmentation says which pixels are of a person, but not of which one. Somebody else is a large part of
that mask that is apart from the face's own body, or that rises again beyond its shoulder.
"""

from collections.abc import Iterator, Mapping, Sequence
from functools import cache

import cv2
import numpy as np

from faceloom.curation._frames.shrinking import average_areas
from faceloom.curation._frames.spans import _find_enclosing_range, runs_of
from faceloom.curation._frames.timed_boxes import enclose_boxes
from faceloom.curation.character._character import CharacterConfig
from faceloom.landmarks.landmarker import Box, Face, Region
from faceloom.landmarks.litert import load
from faceloom.weights.models import model_path

SEGMENTATION_FILE = "selfie_segmentation"

Silhouettes = Mapping[int, Sequence[Box]]
"""The boxes of the other people in source px, for each census frame that shows one person's face."""

_INPUT_PX = 256
_PERSON = 0.3  # the network is less sure of a back than of a face
_REACH = (2.2, 1.3)  # width and height of what is searched, in heights of the widest crop
_FACE_PX = 12  # the face's width in the mask that is taken apart
_LIMB = cv2.getStructuringElement(cv2.MORPH_ELLIPSE, (9, 9))  # arms and hands are thinner
_WHOLE, _ABOVE = 1.5, 0.7
"""The least area of somebody else, in faces: in all, and above the dip between two people who touch."""
_SAME_IOU = 0.2
_MISSED_S = 1.0  # the network may lose somebody who is still there


class SilhouetteFinder:
    """The segmentation network. Raises :class:`UserError` if its file is missing."""

    def __init__(self, config: CharacterConfig) -> None:
        self._network = load(model_path(SEGMENTATION_FILE, "character.silhouettes").read_bytes())
        self._share = max(config.min_face_window_share, 0.01)

    def find_other_people(self, frame: np.ndarray, faces: Sequence[Face]) -> dict[int, list[Box]]:
        """The other people that a crop might show, by the ``id`` of each face in ``frame`` (uint8 RGB ``[H, W, 3]``)."""
        mask_of = cache(lambda region: self._mask(frame, region))  # large faces share the whole frame
        found = {}
        for face in faces:
            region = self._get_search_region(face.box, (0, 0, frame.shape[1], frame.shape[0]))
            found[id(face)] = find_others_in_mask(mask_of(region), region, face.box)
        return found

    def search_panel(self, frame: np.ndarray, face: Box, panel: Region) -> list[Box]:
        """As :meth:`find_other_people`, for one ``face``. The network sees nothing outside the ``panel``."""
        region = self._get_search_region(face, panel)
        return find_others_in_mask(self._mask(frame, region), region, face)

    def _get_search_region(self, face: Box, picture: Region) -> Region:
        """The network misses people who are small in its input, so it sees no more than a crop can."""
        size = np.minimum(np.multiply(_REACH, face.height / self._share).round(), picture[2:])
        corner = np.clip(face.centre - size * (0.5, 0.35), picture[:2], np.add(picture[:2], picture[2:]) - size)
        return int(corner[0]), int(corner[1]), int(size[0]), int(size[1])

    def _mask(self, frame: np.ndarray, region: Region) -> np.ndarray:
        x, y, w, h = region
        part = frame[y : y + h : max(1, h // (2 * _INPUT_PX)), x : x + w]
        if (step := w // (2 * _INPUT_PX)) > 1:  # as part[:, ::step], which NumPy is slow to copy
            to_part = np.array([[step, 0.0, 0], [0, 1, 0]])
            flags = cv2.INTER_NEAREST | cv2.WARP_INVERSE_MAP
            part = cv2.warpAffine(part, to_part, (-(-w // step), len(part)), flags=flags)
        # As in MediaPipe's graph: stretched to a square, from 0 to 1. The output is a probability.
        square = average_areas(part, (_INPUT_PX, _INPUT_PX))
        return np.asarray(self._network(square / np.float32(255))[0][0, :, :, 0])


def find_others_in_mask(mask: np.ndarray, region: Region, face: Box) -> list[Box]:
    """The boxes of the people in ``mask`` besides the one with ``face``, in source px.

    ``mask`` (float32, any size) is the probability of a person in each part of ``region``. What is straight above or
    below the face counts as its own body: a desk or a caption often cuts that in two, and a logo above would cost headroom.
    """
    x, y, w, h = region
    size = np.maximum(1, np.round(np.array([w, h]) * _FACE_PX / face.width)).astype(int)
    people = (cv2.resize(mask, size.tolist(), interpolation=cv2.INTER_AREA) > _PERSON).astype(np.uint8)
    count, labels = cv2.connectedComponents(people)
    thick = cv2.morphologyEx(people, cv2.MORPH_OPEN, _LIMB) > 0
    scale = size / (w, h)
    column = max(0, int((face.centre[0] - x) * scale[0]))
    face_area = face.area * scale.prod()
    parts: list[np.ndarray] = []
    for label in range(1, count):
        blob = labels == label
        own = blob[:, max(0, column - _FACE_PX // 2) : column + _FACE_PX // 2].any()
        parts += _beyond_dips(blob, thick, column, _ABOVE * face_area) if own else [blob & thick]
    parts = [part for part in parts if part.sum() >= _WHOLE * face_area]
    rects = np.array([cv2.boundingRect(part.astype(np.uint8)) for part in parts]).reshape(-1, 2, 2)
    return [Box(*box.ravel().tolist()) for box in rects.cumsum(axis=1) / scale + (x, y)]


def _beyond_dips(blob: np.ndarray, thick: np.ndarray, column: int, least_area: float) -> Iterator[np.ndarray]:
    """What is ``thick`` of ``blob`` (both bool ``[H, W]``) on each side of ``column``, from where another head rises."""
    for outwards in (np.s_[:, column:], np.s_[:, column::-1]):
        lowest = np.maximum.accumulate(blob[outwards].argmax(axis=0))
        side = (blob & thick)[outwards]
        above = (side & (np.arange(len(side))[:, None] < lowest)).sum(axis=0)
        dip = next((start for start, stop in runs_of(above > 0) if above[start:stop].sum() >= least_area), None)
        if dip is not None:
            part = np.zeros_like(blob)
            part[outwards][:, dip:] = side[:, dip:]
            yield part


def keep_lasting_silhouettes(silhouettes: Silhouettes, content: Region) -> dict[int, list[Box]]:
    """Those that are in ``content``, and also in the census frame before or after. Others are mostly hands or errors."""
    x, y, w, h = content
    picture = Box(x, y, x + w, y + h)
    looks = sorted(silhouettes)
    found = {}
    for at, look in enumerate(looks):
        near = [box for other in looks[max(0, at - 1) : at + 2] if other != look for box in silhouettes[other]]
        inside = (box for box in silhouettes[look] if picture.holds(box.centre))
        found[look] = [box for box in inside if any(box.iou(other) >= _SAME_IOU for other in near)]
    return found


def merge_silhouettes_between(
    silhouettes: Silhouettes, looks_s: np.ndarray, start_s: float, stop_s: float
) -> list[Box]:
    """One box around the way of each person between two times, the largest first. ``looks_s`` are the census times."""
    looks = _find_enclosing_range(looks_s, start_s - _MISSED_S, stop_s + _MISSED_S)
    ways: list[Box] = []
    for box in (box for look in looks for box in silhouettes.get(look, ())):
        same = [box, *(way for way in ways if way.iou(box) >= _SAME_IOU)]
        ways = [*(way for way in ways if way not in same), enclose_boxes(same)]
    return sorted(ways, key=lambda way: -way.area)
