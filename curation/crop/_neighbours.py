"""A build's 480 × 720 crop (:func:`choose_sample_crop`), and the other people whom it leaves out."""

from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass
from functools import cached_property

import numpy as np

from faceloom.curation._frames.spans import _find_enclosing_range
from faceloom.curation._frames.timed_boxes import enclose_boxes
from faceloom.curation.crop._composition import balanced_crop_height_px
from faceloom.curation.crop._crop import (
    _ASPECT,
    CropConfig,
    CropWindow,
    _choose_crop_around,
    _min_crop_height_px,
    head_boxes,
)
from faceloom.curation.crop._export_crop import CropSubject, find_free_regions
from faceloom.landmarks.landmarker import Box, Face, Region
from faceloom.shards.schema import HEIGHT

_FAR = 1e6  # px


@dataclass(frozen=True)
class Neighbour:
    """Another face, in each census frame that shows it. One that is not ``large`` may be in a crop if there is no other."""

    faces: Mapping[int, Face]
    large: bool

    def get_head_box(self, looks_s: np.ndarray, start_s: float, stop_s: float) -> Box | None:
        """Where the head may be between two times, in source px; None if it is gone. ``looks_s`` are the census times."""
        looks, heads = self._heads
        # A face that enters or leaves is missed at first.
        if stop_s < looks_s[max(looks[0] - 2, 0)] or looks_s[min(looks[-1] + 2, len(looks_s) - 1)] < start_s:
            return None
        near = _find_enclosing_range(looks_s[looks], start_s, stop_s)
        return enclose_boxes(heads[near.start : near.stop])

    @cached_property
    def _heads(self) -> tuple[np.ndarray, list[Box]]:
        """The census frames that show the face, in order, and its head in each."""
        looks = sorted(self.faces)
        heads = head_boxes(boxes_to_array([self.faces[look].box for look in looks]))
        return np.array(looks), [Box(*head) for head in heads.tolist()]


def boxes_to_array(boxes: Sequence[Box]) -> np.ndarray:
    """x0, y0, x1 and y1 of each box: ``[N, 4]``."""
    return np.array([[box.x0, box.y0, box.x1, box.y1] for box in boxes]).reshape(-1, 4)


def crop_without_neighbours(
    subject: CropSubject,
    large: Sequence[Box],
    small: Sequence[Box],
    choose: Callable[[CropSubject], CropWindow],
    limits: CropConfig,
    bodies: Sequence[Box] = (),
) -> CropWindow:
    """What ``choose`` makes of ``subject`` without the ``large`` heads of others.

    If that costs no bars, no part of the head and not too much enlargement, the crop also does these, in this order: it stays
    on its own side of the middle between two people, which keeps shoulders out, and leaves out each of the ``bodies``, and
    the ``small`` heads. A body that has none of the ``large`` heads is worth bars, if more than a face's area of it shows.
    """
    avoid = [*subject.avoid, *large]
    best = plain = choose(subject.with_avoided_heads(avoid))
    face = subject.place.face
    head = subject.place.head
    halves = [_get_far_half_plane(face, other) for other in large]
    wishes = [(halves, False), *(([body], not any(body.holds(other.centre) for other in large)) for body in bodies)]
    for wished, faceless in (*wishes, (small, False)):
        if any(map(best.part_inside, wished)):
            crop = choose(subject.with_avoided_heads([*avoid, *wished]))
            worth_bars = faceless and measure_covered_fraction(best, wished) * best.w * best.h >= subject.face_px**2
            if (
                crop.pad_share > max(best.pad_share, limits.max_pad_share * worth_bars)
                or crop.part_inside(head) < plain.part_inside(head) - 0.02
                or crop.upscale > limits.max_upscale
                or any(map(crop.part_inside, [*avoid, *wished]))
            ):
                continue
            best = crop
        avoid += wished
    return best


def measure_covered_fraction(crop: CropWindow, bodies: Sequence[Box]) -> float:
    """The share of ``crop`` that the boxes ``bodies`` cover."""
    return min(1.0, sum(crop.part_inside(body) * body.area for body in bodies) / (crop.w * crop.h))


def choose_sample_crop(
    subject: CropSubject, clip_id: str, config: CropConfig, min_face_share: float, balanced: bool = False
) -> CropWindow:
    """The 3:2 crop with the fewest bars that avoids what it should, and of which the face fills ``min_face_share``.

    A ``balanced`` one is smaller if that brings the head near the middle and the top.
    """
    place = subject.place
    head = subject.place.whole_head
    widest = subject.face_px / min_face_share if min_face_share > 0 else np.inf
    least = max(HEIGHT / config.max_upscale, _min_crop_height_px(head, subject.face_px))

    def tallest(region: Region) -> float:
        return min(widest, max(least + 4, balanced_crop_height_px(head, region, _ASPECT))) if balanced else widest

    regions = find_free_regions(subject.content, subject.avoid, place.face)
    crops = [
        _choose_crop_around(head, place.face_y, subject.face_px, region, clip_id, config, tallest(region))
        for region in dict.fromkeys([*regions, subject.content])
    ]

    def faults(crop: CropWindow) -> tuple[bool, bool, float, int]:
        refused = crop.upscale > config.max_upscale or crop.pad_share > config.max_pad_share
        return refused, any(map(crop.part_inside, subject.avoid)), crop.pad_share, -crop.h

    return min(crops, key=faults)


def _get_far_half_plane(own: Box, other: Box) -> Box:
    """The half of the plane, beside or above or below ``own``, that is nearer to ``other``."""
    (x, y), (other_x, other_y) = own.centre, other.centre
    middle_x = (x + other_x) / 2
    middle_y = (y + other_y) / 2
    if abs(other_x - x) >= abs(other_y - y):
        return Box(middle_x, -_FAR, _FAR, _FAR) if other_x > x else Box(-_FAR, -_FAR, middle_x, _FAR)
    return Box(-_FAR, middle_y, _FAR, _FAR) if other_y > y else Box(-_FAR, -_FAR, _FAR, middle_y)
