"""Tighten a sample's 3:2 crop of a close-up in a vertical video, which would otherwise be mostly black bars.

A crop in the mode ``release``, which copies SkyReels-A1's published crop, is left alone.
"""

from dataclasses import replace

from faceloom.curation.crop.config import CropConfig
from faceloom.curation.crop.export_crop import CropSubject
from faceloom.curation.crop.window import ASPECT, CropWindow, clamp, shift_span_inside
from faceloom.shards.schema import HEIGHT, WIDTH

_MAX_BAR_FRACTION = 0.5
"""The fraction of a crop's width that bars may fill, which equals the default of ``crop.max_pad_share``.

The setting itself is not used here. It remains a pure filter threshold, so that the ``what-if`` command can evaluate
other values from the stored statistics.
"""
_FACE_MARGIN = 0.05
"""The room that is kept above the forehead and below the chin, as a fraction of the face's height."""


def narrow_bars(crop: CropWindow, subject: CropSubject, config: CropConfig) -> CropWindow:
    """Reduce the height of ``crop`` until bars fill only half of its width.

    The room around the head goes first, and then hair. The crop is returned unchanged if its bars are narrow enough, if
    they hide part of the source, if its mode is ``release``, or if the smaller crop would lose part of the face or be
    enlarged too much.
    """
    left, _, width, _ = subject.content
    if crop.pad_share <= _MAX_BAR_FRACTION or crop.mode == "release" or crop.shown != (left, left + width):
        return crop

    # Find the largest crop whose bars are narrow enough. Its height is a multiple of 4, so that 3:2 is exact.
    height = int(width / (1 - _MAX_BAR_FRACTION) / ASPECT) // 4 * 4
    room = _FACE_MARGIN * subject.face_px
    top = subject.place.face.y0 - room
    bottom = subject.place.face.y1 + room
    if height < max(bottom - top, HEIGHT / config.max_upscale):
        return crop

    # Centre the crop on the box around face, hair and chin, but keep the face and its margin inside. The result also
    # stays within the rows of the original crop.
    y = clamp(subject.core_box.centre[1] - height / 2, bottom - height, top)
    crop_width = height * WIDTH // HEIGHT
    x = shift_span_inside(subject.place.whole_head.centre[0] - crop_width / 2, crop_width, left, width)
    return replace(crop, x=x, y=shift_span_inside(y, height, crop.y, crop.h), w=crop_width, h=height)
