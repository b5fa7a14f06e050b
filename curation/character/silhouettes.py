"""Find the people beside a face by their silhouettes, so that a crop can leave out people who show no face.

MediaPipe's selfie segmentation says which pixels belong to a person, but not to which one. Another person is taken to
be a large part of that mask which is separate from the face's own body, or which rises again beyond its shoulder. The
search runs on the census frames.
"""

from collections.abc import Iterator, Mapping, Sequence
from functools import cache

import cv2
import numpy as np

from faceloom.curation.character.config import CharacterConfig
from faceloom.curation.frames.downscale import average_areas
from faceloom.curation.frames.spans import find_enclosing_range
from faceloom.curation.frames.timed_boxes import enclose_boxes
from faceloom.landmarks.landmarker import Box, Face, Region
from faceloom.landmarks.mediapipe.litert import load
from faceloom.landmarks.runs import find_runs
from faceloom.weights.models import model_path

SEGMENTATION_FILE = "selfie_segmentation"
"""The segmentation model's name in ``faceloom/weights/models.toml``."""

Silhouettes = Mapping[int, Sequence[Box]]
"""The boxes of the other people in source px, by the index of each census frame that shows the tracked person's face."""

_INPUT_PX = 256
"""The width and height of the model's input."""
_PERSON_THRESHOLD = 0.3
"""The probability above which a pixel belongs to a person. It is low, because the model is less sure of a back than of
a face.
"""
_SEARCH_SIZE_IN_CROPS = (2.2, 1.3)
"""The width and height of the searched region, in heights of the widest allowed crop."""
_MASK_FACE_WIDTH_PX = 12
"""Before a mask is split into people, it is scaled so that the face has this width."""
_LIMB_KERNEL = cv2.getStructuringElement(cv2.MORPH_ELLIPSE, (9, 9))
"""A morphological opening with this kernel removes arms and hands, which are thinner."""
_MIN_PERSON_AREA = 1.5
"""The minimum area of another person, as a multiple of the face's area."""
_MIN_AREA_ABOVE_DIP = 0.7
"""Where two people touch, the other's minimum area above the dip between them, as a multiple of the face's area."""
_MIN_SAME_PERSON_IOU = 0.2
"""Two boxes belong to the same person from this intersection over union."""
_TIME_MARGIN_S = 1.0
"""Silhouettes also count this many seconds before and after a time span, because the model may lose somebody who is
still there.
"""


class SilhouetteFinder:
    """Finds other people with the segmentation model. Creating it raises :class:`UserError` if the model is missing."""

    def __init__(self, config: CharacterConfig) -> None:
        self._network = load(model_path(SEGMENTATION_FILE, "character.silhouettes").read_bytes())
        self._min_face_fraction = max(config.min_face_window_share, 0.01)

    def find_other_people(self, frame: np.ndarray, faces: Sequence[Face]) -> dict[int, list[Box]]:
        """Return for each face the boxes of the other people that its crop might show, keyed by ``id(face)``.

        ``frame`` is uint8 RGB ``[H, W, 3]``.
        """
        get_mask = cache(lambda region: self._mask(frame, region))  # large faces share one region, the whole frame
        boxes_by_face = {}
        for face in faces:
            region = self._get_search_region(face.box, (0, 0, frame.shape[1], frame.shape[0]))
            boxes_by_face[id(face)] = find_others_in_mask(get_mask(region), region, face.box)
        return boxes_by_face

    def search_panel(self, frame: np.ndarray, face: Box, panel: Region) -> list[Box]:
        """Return the boxes of the other people near ``face``. The model sees only ``panel``, a part of a split screen."""
        region = self._get_search_region(face, panel)
        return find_others_in_mask(self._mask(frame, region), region, face)

    def _get_search_region(self, face: Box, bounds: Region) -> Region:
        """Return the region around ``face``, within ``bounds``, that a crop might show.

        The model is given no more than that, because it misses people who are small in its input.
        """
        # The face must fill at least ``_min_face_fraction`` of a crop's height, which gives the height of the widest
        # crop. The face's centre goes in the middle of the region's width, and at 0.35 of its height.
        size = np.minimum(np.multiply(_SEARCH_SIZE_IN_CROPS, face.height / self._min_face_fraction).round(), bounds[2:])
        corner = np.clip(face.centre - size * (0.5, 0.35), bounds[:2], np.add(bounds[:2], bounds[2:]) - size)
        return int(corner[0]), int(corner[1]), int(size[0]), int(size[1])

    def _mask(self, frame: np.ndarray, region: Region) -> np.ndarray:
        """Return the probability of a person for ``region`` of the frame, stretched to ``[256, 256]``."""
        x, y, w, h = region

        # Skip rows and columns of a large region, but keep at least twice the input size for the averaging below.
        pixels = frame[y : y + h : max(1, h // (2 * _INPUT_PX)), x : x + w]
        if (step := w // (2 * _INPUT_PX)) > 1:  # equals pixels[:, ::step], which NumPy is slow to copy
            subsampling = np.array([[step, 0.0, 0], [0, 1, 0]])
            flags = cv2.INTER_NEAREST | cv2.WARP_INVERSE_MAP
            pixels = cv2.warpAffine(pixels, subsampling, (-(-w // step), len(pixels)), flags=flags)
        # As in MediaPipe's graph, the input is stretched to a square and scaled to the range from 0 to 1.
        square = average_areas(pixels, (_INPUT_PX, _INPUT_PX))
        return np.asarray(self._network(square / np.float32(255))[0][0, :, :, 0])


def find_others_in_mask(mask: np.ndarray, region: Region, face: Box) -> list[Box]:
    """Return the boxes, in source px, of the people in ``mask`` other than the one whose face is at ``face``.

    Anything straight above or below the face counts as that person's own body. A desk or a caption often splits the body
    in two, and avoiding a logo above the head would cost headroom.

    Args:
        mask: The probability of a person in each part of ``region``, as a float32 image of any size.
    """
    x, y, w, h = region
    size = np.maximum(1, np.round(np.array([w, h]) * _MASK_FACE_WIDTH_PX / face.width)).astype(int)
    person_mask = (cv2.resize(mask, size.tolist(), interpolation=cv2.INTER_AREA) > _PERSON_THRESHOLD).astype(np.uint8)
    num_labels, labels = cv2.connectedComponents(person_mask)
    is_thick = cv2.morphologyEx(person_mask, cv2.MORPH_OPEN, _LIMB_KERNEL) > 0
    scale = size / (w, h)
    face_column = max(0, int((face.centre[0] - x) * scale[0]))
    face_area = face.area * scale.prod()

    # A blob that reaches the face's columns is the person's own body, which may touch others. Any other blob is a
    # candidate as a whole, without its thin parts.
    parts: list[np.ndarray] = []
    for label in range(1, num_labels):
        blob = labels == label
        is_own_body = blob[
            :, max(0, face_column - _MASK_FACE_WIDTH_PX // 2) : face_column + _MASK_FACE_WIDTH_PX // 2
        ].any()
        parts += (
            _iter_parts_beyond_dips(blob, is_thick, face_column, _MIN_AREA_ABOVE_DIP * face_area)
            if is_own_body
            else [blob & is_thick]
        )
    parts = [part for part in parts if part.sum() >= _MIN_PERSON_AREA * face_area]

    # Each rectangle is a corner and a size, so the cumulative sum gives its two corners.
    rects = np.array([cv2.boundingRect(part.astype(np.uint8)) for part in parts]).reshape(-1, 2, 2)
    return [Box(*box.ravel().tolist()) for box in rects.cumsum(axis=1) / scale + (x, y)]


def _iter_parts_beyond_dips(
    blob: np.ndarray, is_thick: np.ndarray, face_column: int, min_area: float
) -> Iterator[np.ndarray]:
    """Yield masks of the people who touch the tracked person, at most one on each side.

    Going outwards from the face, the top outline of one body only descends. Where it rises again, another head begins.

    Args:
        blob: The connected part of the mask that contains the person, bool ``[H, W]``.
        is_thick: The mask without thin parts such as arms, bool ``[H, W]``. Only these pixels are counted and yielded.
        min_area: The number of mask pixels that must lie above the dip in the outline.
    """
    for outwards in (np.s_[:, face_column:], np.s_[:, face_column::-1]):
        # ``argmax`` gives the top row of each column. Rows count downwards, so its running maximum is the lowest point
        # that the outline has reached so far.
        lowest_outline = np.maximum.accumulate(blob[outwards].argmax(axis=0))
        side = (blob & is_thick)[outwards]
        area_above_dip = (side & (np.arange(len(side))[:, None] < lowest_outline)).sum(axis=0)
        dip = next(
            (start for start, stop in find_runs(area_above_dip > 0) if area_above_dip[start:stop].sum() >= min_area),
            None,
        )
        if dip is not None:
            part = np.zeros_like(blob)
            part[outwards][:, dip:] = side[:, dip:]
            yield part


def keep_lasting_silhouettes(silhouettes: Silhouettes, content: Region) -> dict[int, list[Box]]:
    """Keep the silhouettes whose centre is in ``content`` and that also appear in an adjacent frame of ``silhouettes``.

    Census frames without the tracked face have no entry, and are skipped. Silhouettes that appear only once are mostly
    hands or errors.

    Args:
        content: The part of the frame that counts, such as the person's panel of a split screen: x, y, width and height.
    """
    x, y, w, h = content
    content_box = Box(x, y, x + w, y + h)
    frames = sorted(silhouettes)
    lasting = {}
    for position, frame in enumerate(frames):
        adjacent_boxes = [
            box
            for other_frame in frames[max(0, position - 1) : position + 2]
            if other_frame != frame
            for box in silhouettes[other_frame]
        ]
        boxes_in_content = (box for box in silhouettes[frame] if content_box.holds(box.centre))
        lasting[frame] = [
            box
            for box in boxes_in_content
            if any(box.iou(other_box) >= _MIN_SAME_PERSON_IOU for other_box in adjacent_boxes)
        ]
    return lasting


def merge_silhouettes_between(
    silhouettes: Silhouettes, census_times_s: np.ndarray, start_s: float, stop_s: float
) -> list[Box]:
    """Return one box around the path of each other person between two times, largest first.

    Args:
        census_times_s: The times of all census frames.
    """
    frames = find_enclosing_range(census_times_s, start_s - _TIME_MARGIN_S, stop_s + _TIME_MARGIN_S)
    paths: list[Box] = []
    for box in (box for frame in frames for box in silhouettes.get(frame, ())):
        same_person = [box, *(path for path in paths if path.iou(box) >= _MIN_SAME_PERSON_IOU)]
        paths = [*(path for path in paths if path not in same_person), enclose_boxes(same_person)]
    return sorted(paths, key=lambda path: -path.area)
