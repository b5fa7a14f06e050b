"""A sample's crop of a close-up in an upright picture, where the whole head would leave mostly black bars."""

from dataclasses import replace

from faceloom.curation.crop._crop import _ASPECT, CropConfig, CropWindow, _clamp, _shift_span_inside
from faceloom.curation.crop._export_crop import CropSubject
from faceloom.shards.schema import HEIGHT, WIDTH

_MOST_BARS = 0.5
"""The default of ``crop.max_pad_share``. The setting itself stays a limit, so that ``what-if`` can judge it by the ledger."""
_ROOM = 0.05  # of the face's height, above the forehead and below the chin


def narrow_bars(crop: CropWindow, subject: CropSubject, config: CropConfig) -> CropWindow:
    """Take rows off ``crop`` until bars fill half of it: first the room around the head, then hair.

    The crop stays if it has fewer bars, if they hide part of the picture, or if the smaller one would cut the face or be
    enlarged too much.
    """
    left, _, width, _ = subject.content
    if crop.pad_share <= _MOST_BARS or crop.mode == "release" or crop.shown != (left, left + width):
        return crop
    height = int(width / (1 - _MOST_BARS) / _ASPECT) // 4 * 4
    room = _ROOM * subject.face_px
    top = subject.place.face.y0 - room
    bottom = subject.place.face.y1 + room
    if height < max(bottom - top, HEIGHT / config.max_upscale):
        return crop
    y = _clamp(subject._core_box.centre[1] - height / 2, bottom - height, top)
    crop_width = height * WIDTH // HEIGHT
    x = _shift_span_inside(subject.place.whole_head.centre[0] - crop_width / 2, crop_width, left, width)
    return replace(crop, x=x, y=_shift_span_inside(y, height, crop.y, crop.h), w=crop_width, h=height)
