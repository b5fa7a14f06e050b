"""Choose the crop of a still.

A crop may have any aspect ratio up to about 16:9, because trainers sort their images into buckets by shape. First
:func:`choose_clear_region` finds a region without unwanted things, and then :func:`choose_crop` frames the face within
it. All boxes are in pixels.
"""

from collections.abc import Iterator, Sequence
from dataclasses import replace

from faceloom.landmarks.landmarker import Box

FRAMINGS = (8.0, 16 / 9), (2.2, 1.0), (3.6, 3 / 4)
"""The wide, close and medium framing. Each is the crop's height in heights of the face, and its width over its height."""
_MIN_FRAMING_SIDE_PX = 512
"""A tight framing is widened until its shorter side has this length, as far as the region allows."""
_MAX_ASPECT_RATIO = 1.8
"""The largest ratio of a crop's longer side to its shorter side."""
_MAX_FACE_X = 0.72
"""The face's centre may be at most this fraction of the crop's width away from either side."""
_MAX_FACE_Y = 0.62
"""The face's centre should be at most this fraction of the crop's height away from the top."""
_PHOTO_HEIGHT_IN_FACES = 14.0
"""The height of a photo's framing, in heights of the face. It is enough for a whole body."""
_BEAM_WIDTH = 8
"""The number of candidate regions that are kept after each unwanted box has been cropped out."""


def expand_face_box(face: Box, beside: float, above: float, below: float) -> Box:
    """Return a face box with margins. ``beside`` is a fraction of its width, and ``above`` and ``below`` of its height."""
    width = face.width
    height = face.height
    return Box(face.x0 - beside * width, face.y0 - above * height, face.x1 + beside * width, face.y1 + below * height)


def choose_clear_region(region: Box, face: Box, boxes: Sequence[Box], min_side_px: float) -> Box | None:
    """Return the best part of a region that overlaps none of ``boxes``, or None if no such part is large enough.

    Each box is removed by moving one edge of the region past it, without crossing the head. A beam search keeps the
    parts that allow the largest well-composed crop.

    Args:
        min_side_px: The minimum length of both sides of that crop.
    """
    # The margins add the ears, the hair and the chin to the face's box.
    head = expand_face_box(face, 0.25, 0.4, 0.2)
    regions = [region]
    for box in boxes:
        parts = dict.fromkeys(part for candidate in regions for part in _iter_parts_without(candidate, box, head))
        regions = sorted(parts, key=lambda part: -_compose_around_face(part, face).area)[:_BEAM_WIDTH]
    return next(
        (
            candidate
            for candidate in regions
            if min((crop := _compose_around_face(candidate, face)).width, crop.height) >= min_side_px
        ),
        None,
    )


def choose_crop(region: Box, face: Box, turn: int | None) -> list[int]:
    """Return the crop ``[x0, y0, x1, y1]`` that frames a face within a region.

    Args:
        turn: Selects one of the :data:`FRAMINGS` cyclically, so that successive video frames differ. None is for a
            photo, which keeps as much of the person as it can.
    """
    height_in_faces, aspect = (
        (_PHOTO_HEIGHT_IN_FACES, _MAX_ASPECT_RATIO) if turn is None else FRAMINGS[turn % len(FRAMINGS)]
    )
    height = max(height_in_faces * face.height, _MIN_FRAMING_SIDE_PX / min(aspect, 1))
    crop = _compose_around_face(_place_crop(region, face, height * aspect, height), face)
    return [round(side) for side in (crop.x0, crop.y0, crop.x1, crop.y1)]


def _iter_parts_without(region: Box, box: Box, head: Box) -> Iterator[Box]:
    """Yield the parts of a region on each side of ``box`` where the head lies, or the whole region if the box is
    outside it.
    """
    if not region.iou(box):
        yield region
        return
    sides = (
        (box.x1 <= head.x0, replace(region, x0=box.x1)),
        (box.x0 >= head.x1, replace(region, x1=box.x0)),
        (box.y1 <= head.y0, replace(region, y0=box.y1)),
        (box.y0 >= head.y1, replace(region, y1=box.y0)),
    )
    yield from (part for spares_head, part in sides if spares_head)


def _compose_around_face(region: Box, face: Box) -> Box:
    """Return the largest part of a region that is not too elongated, and does not have the face near its side or bottom."""
    # The space beside the face limits the width, and the space below it the height, though not to less than two faces.
    nearest_side_px = min(face.centre[0] - region.x0, region.x1 - face.centre[0])
    height = min(region.height, max(2 * face.height, (region.y1 - face.centre[1]) / (1 - _MAX_FACE_Y)))
    width = min(region.width, _MAX_ASPECT_RATIO * height, nearest_side_px / (1 - _MAX_FACE_X))
    return _place_crop(region, face, width, min(height, _MAX_ASPECT_RATIO * width))


def _place_crop(region: Box, face: Box, width: float, height: float) -> Box:
    """Return a box of at most the given size within a region, centred on the face horizontally and with space above the
    head.
    """
    width = min(width, region.width)
    height = min(height, region.height)
    x = min(max(face.centre[0] - width / 2, region.x0), region.x1 - width)

    # Leave 0.55 of the face's height above it, or a fifth of the crop if that is more, and then move the box into the
    # region.
    y = min(max(face.y0 - max(0.55 * face.height, 0.2 * height), region.y0), region.y1 - height)
    return Box(x, y, x + width, y + height)
