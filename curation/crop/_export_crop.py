"""The crop of an exported clip: one of a model's sizes, without bars or distortion, and without other faces."""

from collections.abc import Sequence
from dataclasses import dataclass, replace
from functools import cached_property
from typing import Annotated, Literal, NamedTuple

import numpy as np
from pydantic import AfterValidator, Field, PositiveInt

from faceloom.config import Section
from faceloom.curation._frames.timed_boxes import enclose_boxes
from faceloom.curation.crop._composition import balanced_crop_height_px, medium_shot_height_px
from faceloom.curation.crop._crop import (
    CropWindow,
    _clamp,
    _list_regions_beside,
    _shift_span_inside,
    head_boxes,
    middle_y,
    outside_share,
    usual_box,
)
from faceloom.curation.footage.sample_video import SampleVideoConfig
from faceloom.landmarks.landmarker import Box, Region
from faceloom.shards.schema import HEIGHT, WIDTH

Framing = Literal["auto", "close", "upper", "wide"]
_Side = Annotated[int, Field(ge=16, le=8192)]

_FACE_SHARES = {"close": 0.5, "upper": 0.25, "wide": 0.0}
"""The face's height as a share of the crop's, as far as the picture and the limits allow."""
_FACE_Y_FRACTION = 0.42  # of the crop's height, for the centre of a large face
_HEADROOM_FRACTION = 0.1  # of the crop's height, above a small head
_CORE = (-0.15, -0.3, 0.15, 0.1)  # beyond the face, in its widths and heights
_MIN_WHOLE_FRACTION = 0.98
"""Share of a face or head from which a crop counts as showing it whole."""


def _ascending(numbers: tuple[int, ...]) -> tuple[int, ...]:
    return tuple(sorted(set(numbers)))


class ExportConfig(Section):
    """The clips that will be exported. ``faceloom build --for`` sets this, so that the rules judge what a trainer gets."""

    sizes: tuple[tuple[_Side, _Side], ...] = ()
    """Widths and heights to choose from. Each window is cropped to the one that fits it best, and its sample is that crop,
    cut or padded to 3:2. Without any, ``crop.mode`` decides."""
    small_size: tuple[_Side, _Side] | None = Field(None, exclude_if=lambda size: size is None)
    """A last resort where ``sizes`` give no clean crop within ``crop.max_upscale``. A build without ``--size`` has one if its
    trainer does not enlarge it again; null turns it off."""
    framing: Framing = "wide"
    """``auto``: shape and crop are chosen for the person, who is whole and near the middle, or else a rule rejects the
    window; this also holds for samples without ``sizes``. ``close``: a close-up. ``upper``: the upper body. ``wide``: as
    wide as the source and the size of the face allow."""
    seconds: float = Field(0.0, ge=0, le=10)
    """Duration of an exported clip. If words are transcribed, windows are moved so that it begins and ends in a pause."""
    frames: Annotated[tuple[PositiveInt, ...], AfterValidator(_ascending)] = Field(
        (), exclude_if=lambda given: not given
    )
    """The numbers of frames that an exported clip may have. Each shot is filled with the longest, and one that is just long
    enough is taken whole. ``seconds`` and ``window.frames`` are those of the longest. Without any, only ``window`` counts."""
    fps: int = Field(16, ge=1, exclude_if=lambda fps: fps == 16)
    """The rate of those frames."""
    video: SampleVideoConfig = Field(SampleVideoConfig(), exclude_if=lambda video: video == SampleVideoConfig())
    """How the videos of these sizes are compressed."""
    even_steps: bool = Field(False, exclude_if=lambda even: not even)
    """Whether a frame of these videos that falls between two of the source is interpolated, instead of being the nearer."""

    @property
    def all_sizes(self) -> tuple[tuple[int, int], ...]:
        """With the small size last."""
        return (*self.sizes, self.small_size) if self.sizes and self.small_size else self.sizes

    def with_sizes(self, *sizes: tuple[int, int]) -> "ExportConfig":
        """The same with only these sizes."""
        return self.model_copy(update={"sizes": sizes, "small_size": None})


class SubjectPosition(NamedTuple):
    """The usual boxes of ``face`` and ``head`` as far as they are in the picture, and the median ``face_y`` of its centre."""

    face: Box
    head: Box
    whole_head: Box
    face_y: float


@dataclass(frozen=True)
class CropSubject:
    """A face at ``boxes[T, 4]`` (x0, y0, x1, y1) with a median height of ``face_px``, in the picture ``content``.

    ``avoid`` are the heads of others. All are in source px.
    """

    boxes: np.ndarray
    face_px: float
    content: Region
    avoid: Sequence[Box] = ()

    def with_avoided_heads(self, avoid: Sequence[Box]) -> "CropSubject":
        """The same face, with other heads to ``avoid``. Its place is not computed again."""
        other = replace(self, avoid=avoid)
        vars(other)["place"] = self.place
        return other

    @cached_property
    def place(self) -> SubjectPosition:
        """Where face and head are over all frames."""
        head = usual_box(head_boxes(self.boxes))
        face = _within(usual_box(self.boxes), self.content)
        return SubjectPosition(face, _within(head, self.content), head, middle_y(self.boxes))

    @cached_property
    def _core_box(self) -> Box:
        """What no crop should cut, as far as it is in the picture: the face, and the usual place of hair, ears and chin."""
        usual = np.median(self.boxes, axis=0)
        head = Box(*(usual + np.tile(usual[2:] - usual[:2], 2) * _CORE).tolist())
        return _within(enclose_boxes([head, self.place.face]), self.content)


def choose_export_crop(
    subject: CropSubject, config: ExportConfig, max_upscale: float, min_face_share: float
) -> CropWindow:
    """The best crop in one of ``config.sizes``. It lies within the picture, and the face has ``min_face_share`` of its
    height.

    In order of importance, it shows the whole face, is enlarged no more than allowed, shows no other head, shows the whole
    own head, has the shape of the usable picture, and has most pixels. The caller's rules judge what it lacks. With the
    framing ``auto``, the usable picture is what a medium shot with the face near the middle can show.
    """
    face = subject.place.face
    head = subject.place.head
    ranked = []
    for region in dict.fromkeys([*find_free_regions(subject.content, subject.avoid, face), subject.content]):
        for size in config.sizes:
            least = max(size[1] / max_upscale, 1.05 * head.height, 1.05 * head.width * size[1] / size[0])
            aspect = size[0] / size[1]
            auto = config.framing == "auto"
            fit = min(region[3], region[2] * size[1] / size[0])
            if auto:
                wanted = max(
                    least + 1,
                    min(medium_shot_height_px(subject.face_px, aspect), balanced_crop_height_px(head, region, aspect)),
                )
            else:
                share = _FACE_SHARES[config.framing]
                wanted = max(least + 1, subject.face_px / share) if share else fit
            tall = min(wanted, fit, subject.face_px / min_face_share if min_face_share > 0 else fit)
            crop = _placed(max(2, int(tall)), size, region, face, head, config.framing)
            merits = (
                crop.part_inside(face) >= _MIN_WHOLE_FRACTION,
                -max(crop.upscale, max_upscale),
                not any(crop.part_inside(box) for box in subject.avoid),
                round(min(crop.part_inside(head), _MIN_WHOLE_FRACTION), 1),
                -_imbalance(crop, head) if auto else 0,
            )
            usable = tall if auto else fit
            ranked.append((merits, usable * usable * size[0] / size[1], crop))
    merits, _, best = max(ranked, key=lambda each: each[:2])
    alike = [each for each in ranked if each[0] == merits and _orientation(each[2]) == _orientation(best)]
    return max(alike, key=lambda each: (each[2].size[0] * each[2].size[1], each[1]))[2]


def measure_face_in_crop(crop: CropWindow, subject: CropSubject) -> dict[str, float]:
    """The statistics of the face's size and place, with ``crop`` as the picture."""
    return {
        "face_height_px": subject.face_px,
        "face_frame_share": subject.face_px / crop.h,
        "outside_share": outside_share(subject.boxes, crop._region),
    }


def find_free_regions(content: Region, avoid: Sequence[Box], keep: Box) -> list[Region]:
    """The largest parts of ``content`` that hold ``keep`` and nothing of ``avoid``."""
    regions = [content]
    for box in avoid:
        split = {
            side
            for region in regions
            for side in (_list_regions_beside(box, region, keep) if _overlaps_region(box, region) else [region])
        }
        regions = sorted(one for one in split if not any(one != other and _holds(other, one) for other in split))
    return regions


def to_sample_crop(crop: CropWindow, face_x: float) -> CropWindow:
    """The 3:2 crop of the same height that shows nothing but ``crop``. ``face_x`` is the centre of the face, in source px."""
    width = round(crop.h * WIDTH / HEIGHT)
    centre = face_x if width < crop.w else crop.x + crop.w / 2
    x = _shift_span_inside(centre - width / 2, width, crop.x, crop.w)
    return CropWindow(x, crop.y, width, crop.h, crop.mode, (crop.x, crop.x + crop.w))


def _placed(tall: int, size: tuple[int, int], region: Region, face: Box, head: Box, mode: str) -> CropWindow:
    wide = max(1, min(round(tall * size[0] / size[1]), region[2]))
    centre_y = face.centre[1]
    y = centre_y - min(_FACE_Y_FRACTION * tall, _HEADROOM_FRACTION * tall + centre_y - head.y0)
    x = head.centre[0] - wide / 2
    for box in (head, face):  # the face comes last, because it matters more
        if tall >= box.height:
            y = _clamp(y, box.y1 - tall, box.y0)
        if wide >= box.width:
            x = _clamp(x, box.x1 - wide, box.x0)
    left = _shift_span_inside(x, wide, region[0], region[2])
    top = _shift_span_inside(y, tall, region[1], region[3])
    return CropWindow(left, top, wide, tall, mode, (left, left + wide), size)


def _imbalance(crop: CropWindow, head: Box) -> int:
    """0 for a ``head`` near the middle and the top of ``crop``, and one more for each tenth of the crop that it is off."""
    aside = abs(head.centre[0] - crop.x - crop.w / 2) / crop.w
    return int(10 * max(aside, (head.y0 - crop.y) / crop.h - _HEADROOM_FRACTION))


def _within(box: Box, content: Region) -> Box:
    x, y, width, height = content
    x0 = _clamp(box.x0, x, x + width)
    x1 = _clamp(box.x1, x, x + width)
    return Box(x0, _clamp(box.y0, y, y + height), x1, _clamp(box.y1, y, y + height))


def _orientation(crop: CropWindow) -> int:
    width, height = crop.size
    return (width > height) - (width < height)


def _overlaps_region(box: Box, region: Region) -> bool:
    x, y, width, height = region
    return box.x0 < x + width and x < box.x1 and box.y0 < y + height and y < box.y1


def _holds(outer: Region, inner: Region) -> bool:
    return all(outer[i] <= inner[i] and inner[i] + inner[i + 2] <= outer[i] + outer[i + 2] for i in (0, 1))
