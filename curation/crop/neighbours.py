"""Choose a build's 480 × 720 crop (:func:`choose_sample_crop`), and keep other people out of a crop.

Neighbours are known from the *census frames*, the sparse frames in which all faces are detected.
"""

from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass
from functools import cached_property

import numpy as np

from faceloom.curation.crop.composition import balanced_crop_height_px
from faceloom.curation.crop.config import CropConfig
from faceloom.curation.crop.export_crop import CropSubject, find_free_regions
from faceloom.curation.crop.window import ASPECT, CropWindow, choose_crop_around, head_boxes, min_crop_height_px
from faceloom.curation.frames.spans import find_enclosing_range
from faceloom.curation.frames.timed_boxes import enclose_boxes
from faceloom.landmarks.landmarker import Box, Face, Region
from faceloom.shards.schema import HEIGHT

_FAR_PX = 1e6
"""A coordinate far outside any frame, which stands for infinity in the box of a half-plane."""


@dataclass(frozen=True)
class Neighbour:
    """Another person's face.

    Attributes:
        faces: The face in each census frame that shows it, by the index of that frame.
        large: Whether crops must leave it out. A small face may be shown if no other crop is possible.
    """

    faces: Mapping[int, Face]
    large: bool

    def get_head_box(self, census_times_s: np.ndarray, start_s: float, stop_s: float) -> Box | None:
        """Return the box in source px around where the head may be between two times, or None if the person is absent.

        Args:
            census_times_s: The times of all census frames.
        """
        frames, heads = self._heads
        # A face that enters or leaves is often missed, so it counts as present for two more census frames at each end.
        if (
            stop_s < census_times_s[max(frames[0] - 2, 0)]
            or census_times_s[min(frames[-1] + 2, len(census_times_s) - 1)] < start_s
        ):
            return None

        # Use the detections between the two times, and the nearest one at or beyond each end.
        nearby = find_enclosing_range(census_times_s[frames], start_s, stop_s)
        return enclose_boxes(heads[nearby.start : nearby.stop])

    @cached_property
    def _heads(self) -> tuple[np.ndarray, list[Box]]:
        """The ascending indices of the census frames that show the face, and the head's box in each."""
        frames = sorted(self.faces)
        heads = head_boxes(boxes_to_array([self.faces[frame].box for frame in frames]))
        return np.array(frames), [Box(*head) for head in heads.tolist()]


def boxes_to_array(boxes: Sequence[Box]) -> np.ndarray:
    """Return the x0, y0, x1 and y1 of each box as an array ``[N, 4]``."""
    return np.array([[box.x0, box.y0, box.x1, box.y1] for box in boxes]).reshape(-1, 4)


def crop_without_neighbours(
    subject: CropSubject,
    large_heads: Sequence[Box],
    small_heads: Sequence[Box],
    choose_crop: Callable[[CropSubject], CropWindow],
    limits: CropConfig,
    bodies: Sequence[Box] = (),
) -> CropWindow:
    """Choose a crop that avoids the large heads of other people, and as much else of them as is possible at no cost.

    The following goals are tried in order. The crop stays on its own side of the midline between two people, which
    keeps shoulders out. It leaves out each body. It leaves out the small heads. A goal is dropped if it would add bars,
    lose part of the subject's head, or need too much enlargement. There is one exception. Bars up to
    ``limits.max_pad_share`` are accepted to leave out a body that holds none of the large heads, such as that of
    somebody seen from behind, if the crop would show at least a face's area of it.

    Args:
        choose_crop: Returns a crop for a subject, avoiding the boxes in its ``avoid`` where it can.
        bodies: The boxes of other people's silhouettes.
    """
    avoid = [*subject.avoid, *large_heads]
    best_crop = base_crop = choose_crop(subject.with_avoided_heads(avoid))
    face = subject.place.face
    head = subject.place.head
    half_planes = [get_far_half_plane(face, other_head) for other_head in large_heads]

    # Each goal is a group of boxes, with a flag for a body that holds none of the large heads.
    optional_groups = [
        (half_planes, False),
        *(([body], not any(body.holds(other_head.centre) for other_head in large_heads)) for body in bodies),
    ]

    # Choose a new crop only if the best so far shows the group. A goal that is met stays in ``avoid`` for the later
    # ones.
    for group, is_faceless in (*optional_groups, (small_heads, False)):
        if any(map(best_crop.part_inside, group)):
            crop = choose_crop(subject.with_avoided_heads([*avoid, *group]))
            is_worth_bars = (
                is_faceless
                and measure_covered_fraction(best_crop, group) * best_crop.w * best_crop.h >= subject.face_px**2
            )

            # Drop the goal if the new crop has wider bars (up to the limit is allowed if it is worth bars), loses more
            # than 2 % of the head compared with the first crop, is enlarged too much, or still shows something to
            # avoid.
            if (
                crop.pad_share > max(best_crop.pad_share, limits.max_pad_share * is_worth_bars)
                or crop.part_inside(head) < base_crop.part_inside(head) - 0.02
                or crop.upscale > limits.max_upscale
                or any(map(crop.part_inside, [*avoid, *group]))
            ):
                continue
            best_crop = crop
        avoid += group
    return best_crop


def measure_covered_fraction(crop: CropWindow, bodies: Sequence[Box]) -> float:
    """Return the fraction of ``crop`` that the boxes in ``bodies`` cover. Overlaps count repeatedly, up to a total of 1."""
    return min(1.0, sum(crop.part_inside(body) * body.area for body in bodies) / (crop.w * crop.h))


def choose_sample_crop(
    subject: CropSubject, clip_id: str, config: CropConfig, min_face_share: float, balanced: bool = False
) -> CropWindow:
    """Choose a sample's 3:2 crop.

    In order of importance, the crop keeps the limits on enlargement and bars, shows nothing of ``subject.avoid``, has
    the narrowest bars, and is largest.

    Args:
        clip_id: The seed of the random choices.
        min_face_share: The face fills at least this fraction of the crop's height. 0 means no limit.
        balanced: Make the crop smaller if that brings the head near the centre and the top.
    """
    place = subject.place
    head = subject.place.whole_head
    max_height = subject.face_px / min_face_share if min_face_share > 0 else np.inf
    min_height = max(HEIGHT / config.max_upscale, min_crop_height_px(head, subject.face_px))

    # Balancing must not shrink the crop below its minimum. The 4 px allow for the height being rounded down to a
    # multiple of 4.
    def get_height_limit(region: Region) -> float:
        return (
            min(max_height, max(min_height + 4, balanced_crop_height_px(head, region, ASPECT)))
            if balanced
            else max_height
        )

    # Choose one crop in each largest rectangle that holds the face and nothing to avoid, and one in the whole content.
    regions = find_free_regions(subject.content, subject.avoid, place.face)
    crops = [
        choose_crop_around(head, place.face_y, subject.face_px, region, clip_id, config, get_height_limit(region))
        for region in dict.fromkeys([*regions, subject.content])
    ]

    def list_faults(crop: CropWindow) -> tuple[bool, bool, float, int]:
        exceeds_limits = crop.upscale > config.max_upscale or crop.pad_share > config.max_pad_share
        return exceeds_limits, any(map(crop.part_inside, subject.avoid)), crop.pad_share, -crop.h

    return min(crops, key=list_faults)


def get_far_half_plane(face: Box, other_face: Box) -> Box:
    """Return the half-plane beyond the midpoint between two boxes, on the side of ``other_face``, as a huge box.

    The plane is divided across the axis along which the two centres are further apart.
    """
    x, y = face.centre
    other_x, other_y = other_face.centre
    middle_x = (x + other_x) / 2
    middle_y = (y + other_y) / 2
    if abs(other_x - x) >= abs(other_y - y):
        return Box(middle_x, -_FAR_PX, _FAR_PX, _FAR_PX) if other_x > x else Box(-_FAR_PX, -_FAR_PX, middle_x, _FAR_PX)
    return Box(-_FAR_PX, middle_y, _FAR_PX, _FAR_PX) if other_y > y else Box(-_FAR_PX, -_FAR_PX, _FAR_PX, middle_y)
