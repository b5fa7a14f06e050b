"""Choose the crop of a clip that is exported for another trainer.

The crop has one of the sizes of that trainer's model, has no bars or distortion, and leaves out other faces where it
can. A *usual box* encloses the boxes of all frames, except for 2 % of outliers on each side.
"""

from collections.abc import Sequence
from dataclasses import astuple, dataclass, replace
from functools import cached_property
from typing import NamedTuple

import numpy as np

from faceloom.curation.crop.composition import balanced_crop_height_px, medium_shot_height_px
from faceloom.curation.crop.config import ExportConfig
from faceloom.curation.crop.window import (
    CropWindow,
    clamp,
    compute_enclosing_box,
    compute_outside_fraction,
    head_boxes,
    list_regions_beside,
    middle_y,
    shift_span_inside,
)
from faceloom.curation.frames.timed_boxes import enclose_boxes
from faceloom.landmarks.landmarker import Box, Region
from faceloom.shards.schema import HEIGHT, WIDTH

_FACE_FRACTIONS = {"close": 0.5, "upper": 0.25, "wide": 0.0}
"""The face's wanted fraction of the crop's height for each framing, as far as the frame and the limits allow. 0 is the
widest crop.
"""
FACE_Y_FRACTION = 0.42
"""The position of a large face's centre, as a fraction of the crop's height from the top."""
HEADROOM_FRACTION = 0.1
"""The room above a small head, as a fraction of the crop's height."""
_CORE_MARGINS = (-0.15, -0.3, 0.15, 0.1)
"""The offsets from the face's box to the box that every crop should include: x0, y0, x1, y1 in face widths and heights."""
_FACE_REGION_MARGINS = (-0.15, -0.12, 0.15, 0.22)
"""The offsets from the face's box to the region that a lip-sync model may see: x0, y0, x1, y1 in face heights."""
MIN_WHOLE_FRACTION = 0.98
"""A crop counts as showing a face or head whole if it shows at least this fraction of it."""


class SubjectPosition(NamedTuple):
    """Where a face is over all frames, in source px.

    Attributes:
        face: The usual box of the face, clipped to the content.
        head: The usual box of the head, with hair and ears, clipped to the content.
        whole_head: The usual box of the head, not clipped.
        face_y: The median y coordinate of the face's centre.
    """

    face: Box
    head: Box
    whole_head: Box
    face_y: float


@dataclass(frozen=True)
class CropSubject:
    """The face that a crop must show. All values are in source px.

    Attributes:
        boxes: The face's box in each frame, ``[T, 4]``: x0, y0, x1, y1.
        face_px: The face's median height.
        content: The part of the frame that may be shown.
        avoid: The boxes that the crop should leave out, such as the heads of other people.
    """

    boxes: np.ndarray
    face_px: float
    content: Region
    avoid: Sequence[Box] = ()

    def with_avoided_heads(self, avoid: Sequence[Box]) -> "CropSubject":
        """Return a copy in which ``avoid`` is replaced. It shares the cached :attr:`place`."""
        subject = replace(self, avoid=avoid)

        # ``cached_property`` keeps its value in the instance's dictionary, which can be written although the class is
        # frozen.
        vars(subject)["place"] = self.place
        return subject

    @cached_property
    def place(self) -> SubjectPosition:
        """The position of the face and the head over all frames."""
        head = compute_enclosing_box(head_boxes(self.boxes))
        face = _clip_to_region(compute_enclosing_box(self.boxes), self.content)
        return SubjectPosition(face, _clip_to_region(head, self.content), head, middle_y(self.boxes))

    @cached_property
    def core_box(self) -> Box:
        """The box that every crop should include: the face, and the median box of hair, ears and chin, within the content."""
        median_box = np.median(self.boxes, axis=0)
        head = Box(*(median_box + np.tile(median_box[2:] - median_box[:2], 2) * _CORE_MARGINS).tolist())
        return _clip_to_region(enclose_boxes([head, self.place.face]), self.content)


def choose_export_crop(
    subject: CropSubject, config: ExportConfig, max_upscale: float, min_face_share: float
) -> CropWindow:
    """Choose the best crop in one of ``config.sizes``. It lies within the subject's content.

    In order of importance, the best crop shows the whole face, is enlarged no more than allowed, shows nothing of
    ``subject.avoid``, shows the subject's whole head, has the orientation that covers most of the usable area, and has
    the most output pixels. With the framing ``auto``, a well-centred head comes before the orientation, and the usable
    area is what a medium shot with the face near the middle can show. The crop may still have faults, which the
    caller's filters judge.

    Args:
        max_upscale: The largest allowed enlargement, in output px per source px.
        min_face_share: The face fills at least this fraction of the crop's height. 0 means no limit.
    """
    face = subject.place.face
    head = subject.place.head

    # Try each size in each free rectangle around the face. The whole content is tried too, in case none of those will
    # do.
    candidates = []
    for region in dict.fromkeys([*find_free_regions(subject.content, subject.avoid, face), subject.content]):
        for size in config.sizes:
            # The crop should stay within the limit on enlargement, and hold the head with a margin of 5 %. One px is
            # added below, so that rounding down does not undercut this height.
            min_height = max(size[1] / max_upscale, 1.05 * head.height, 1.05 * head.width * size[1] / size[0])
            aspect = size[0] / size[1]
            is_auto = config.framing == "auto"
            max_height = min(region[3], region[2] * size[1] / size[0])
            if is_auto:
                wanted_height = max(
                    min_height + 1,
                    min(medium_shot_height_px(subject.face_px, aspect), balanced_crop_height_px(head, region, aspect)),
                )
            else:
                face_fraction = _FACE_FRACTIONS[config.framing]
                wanted_height = max(min_height + 1, subject.face_px / face_fraction) if face_fraction else max_height
            height = min(
                wanted_height, max_height, subject.face_px / min_face_share if min_face_share > 0 else max_height
            )
            crop = _place_crop(max(2, int(height)), size, region, face, head, config.framing)

            # The merits are compared in order, and higher is better. All enlargements within the limit tie. The visible
            # fraction of the head is rounded, so that small differences leave the decision to what follows.
            merits = (
                crop.part_inside(face) >= MIN_WHOLE_FRACTION,
                -max(crop.upscale, max_upscale),
                not any(crop.part_inside(box) for box in subject.avoid),
                round(min(crop.part_inside(head), MIN_WHOLE_FRACTION), 1),
                -_measure_imbalance(crop, head) if is_auto else 0,
            )

            # The usable area in source px breaks ties between merits, and so decides the orientation.
            usable_height = height if is_auto else max_height
            candidates.append((merits, usable_height * usable_height * size[0] / size[1], crop))

    # Among equally good crops with the best orientation, take the largest output size.
    merits, _, best_crop = max(candidates, key=lambda candidate: candidate[:2])
    finalists = [
        candidate
        for candidate in candidates
        if candidate[0] == merits and _get_orientation(candidate[2]) == _get_orientation(best_crop)
    ]
    return max(finalists, key=lambda candidate: (candidate[2].size[0] * candidate[2].size[1], candidate[1]))[2]


def measure_face_in_crop(crop: CropWindow, subject: CropSubject) -> dict[str, float]:
    """Return the statistics of the face's size and position, treating ``crop`` as the whole frame."""
    return {
        "face_height_px": subject.face_px,
        "face_frame_share": subject.face_px / crop.h,
        "outside_share": compute_outside_fraction(subject.boxes, crop.region),
    }


def find_face_region(subject: CropSubject, crop: CropWindow) -> CropWindow:
    """Return a copy of ``crop`` whose rectangle is the *face region*.

    A clip for a lip-sync model follows the face, and may show this part of the source at some time. It is the face's
    usual box with a margin, clipped to the content, and does not depend on the rectangle of ``crop``.
    """
    sides = np.add(astuple(subject.place.face), np.multiply(_FACE_REGION_MARGINS, subject.face_px))
    box = _clip_to_region(Box(*sides.tolist()), subject.content)
    x = round(box.x0)
    width = max(1, round(box.width))
    return replace(crop, x=x, y=round(box.y0), w=width, h=max(1, round(box.height)), columns=(x, x + width))


def measure_face_upscale(subject: CropSubject, size: tuple[int, int], face_share: float) -> float:
    """Return the enlargement of a clip of this size in which the face fills ``face_share`` of the height."""
    return size[1] * face_share / subject.face_px


def find_free_regions(content: Region, avoid: Sequence[Box], keep: Box) -> list[Region]:
    """Return the maximal rectangles in ``content`` that contain ``keep`` and overlap none of the boxes in ``avoid``."""
    regions = [content]

    # Replace each rectangle that a box overlaps by its parts on those sides of the box on which ``keep`` lies. Then
    # drop the rectangles that lie within another.
    for box in avoid:
        subregions = {
            subregion
            for region in regions
            for subregion in (list_regions_beside(box, region, keep) if overlaps_region(box, region) else [region])
        }
        regions = sorted(
            subregion
            for subregion in subregions
            if not any(subregion != other and _contains_region(other, subregion) for other in subregions)
        )
    return regions


def to_sample_crop(crop: CropWindow, face_x: float) -> CropWindow:
    """Derive a sample's 3:2 crop from an export's crop. It has the same height, and shows nothing outside ``crop``.

    A wider crop is narrowed around the face, and a narrower one gets bars.

    Args:
        face_x: The x coordinate of the face's centre, in source px.
    """
    width = round(crop.h * WIDTH / HEIGHT)
    centre_x = face_x if width < crop.w else crop.x + crop.w / 2
    x = shift_span_inside(centre_x - width / 2, width, crop.x, crop.w)
    return CropWindow(x, crop.y, width, crop.h, crop.mode, (crop.x, crop.x + crop.w))


def _place_crop(height: int, size: tuple[int, int], region: Region, face: Box, head: Box, mode: str) -> CropWindow:
    """Position a crop of the given height in ``region``, keeping the head and the face inside it where they fit.

    Args:
        size: The output width and height, which give the crop's aspect ratio.
        mode: The framing, which is only recorded in the result.
    """
    width = max(1, min(round(height * size[0] / size[1]), region[2]))
    centre_y = face.centre[1]

    # Put the face's centre at its usual height, or higher if that would leave too much room above a small head.
    y = centre_y - min(FACE_Y_FRACTION * height, HEADROOM_FRACTION * height + centre_y - head.y0)
    x = head.centre[0] - width / 2
    for box in (head, face):  # the face comes last, because it matters more
        if height >= box.height:
            y = clamp(y, box.y1 - height, box.y0)
        if width >= box.width:
            x = clamp(x, box.x1 - width, box.x0)
    left = shift_span_inside(x, width, region[0], region[2])
    top = shift_span_inside(y, height, region[1], region[3])
    return CropWindow(left, top, width, height, mode, (left, left + width), size)


def _measure_imbalance(crop: CropWindow, head: Box) -> int:
    """Return 0 if ``head`` is near the top centre of ``crop``, plus 1 for each tenth of the crop by which it is off."""
    off_centre = abs(head.centre[0] - crop.x - crop.w / 2) / crop.w
    return int(10 * max(off_centre, (head.y0 - crop.y) / crop.h - HEADROOM_FRACTION))


def _clip_to_region(box: Box, content: Region) -> Box:
    """Clip ``box`` to the region ``content``."""
    x, y, width, height = content
    x0 = clamp(box.x0, x, x + width)
    x1 = clamp(box.x1, x, x + width)
    return Box(x0, clamp(box.y0, y, y + height), x1, clamp(box.y1, y, y + height))


def _get_orientation(crop: CropWindow) -> int:
    """Return 1 if the crop's output is landscape, -1 if it is portrait, and 0 if it is square."""
    width, height = crop.size
    return (width > height) - (width < height)


def overlaps_region(box: Box, region: Region) -> bool:
    """Return whether ``box`` overlaps ``region``. Touching edges do not count."""
    x, y, width, height = region
    return box.x0 < x + width and x < box.x1 and box.y0 < y + height and y < box.y1


def _contains_region(outer: Region, inner: Region) -> bool:
    """Return whether the region ``inner`` lies entirely within the region ``outer``."""
    return all(outer[i] <= inner[i] and inner[i] + inner[i + 2] <= outer[i] + outer[i + 2] for i in (0, 1))
