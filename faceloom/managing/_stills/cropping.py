"""The crop of a still. It has any shape up to 16:9, because trainers sort pictures into buckets."""

from collections.abc import Iterator, Sequence
from dataclasses import replace

from faceloom.landmarks.landmarker import Box

FRAMINGS = (8.0, 16 / 9), (2.2, 1.0), (3.6, 3 / 4)
"""Wide, close and medium: the height in faces, and the width over the height."""
_ENOUGH_PX = 512
"""A tighter framing must leave so much of the shorter side."""
_LONGEST = 1.8
_MOST_ASIDE = 0.72
_LOWEST = 0.62
_WIDEST_PHOTO = 14.0  # in faces: a whole body
_KEPT = 8


def expand_face_box(face: Box, beside: float, above: float, below: float) -> Box:
    """``face`` with these margins, in shares of its size."""
    wide = face.width
    high = face.height
    return Box(face.x0 - beside * wide, face.y0 - above * high, face.x1 + beside * wide, face.y1 + below * high)


def choose_clear_region(room: Box, face: Box, boxes: Sequence[Box], least_px: float) -> Box | None:
    """The best part of ``room`` with the head of ``face``, none of ``boxes`` and sides of ``least_px``, if there is any."""
    head = expand_face_box(face, 0.25, 0.4, 0.2)
    rooms = [room]
    for box in boxes:
        parts = dict.fromkeys(part for each in rooms for part in _cut_away(each, box, head))
        rooms = sorted(parts, key=lambda part: -_balance(part, face).area)[:_KEPT]
    return next((each for each in rooms if min((crop := _balance(each, face)).width, crop.height) >= least_px), None)


def choose_crop(room: Box, face: Box, turn: int | None) -> list[int]:
    """x0, y0, x1 and y1 in ``room``. Frames take the framings in ``turn``. A photo has None, and keeps what it can."""
    faces, aspect = (_WIDEST_PHOTO, _LONGEST) if turn is None else FRAMINGS[turn % len(FRAMINGS)]
    height = max(faces * face.height, _ENOUGH_PX / min(aspect, 1))
    crop = _balance(_narrow(room, face, height * aspect, height), face)
    return [round(side) for side in (crop.x0, crop.y0, crop.x1, crop.y1)]


def _cut_away(room: Box, box: Box, head: Box) -> Iterator[Box]:
    if not room.iou(box):
        yield room
        return
    sides = (
        (box.x1 <= head.x0, replace(room, x0=box.x1)),
        (box.x0 >= head.x1, replace(room, x1=box.x0)),
        (box.y1 <= head.y0, replace(room, y0=box.y1)),
        (box.y0 >= head.y1, replace(room, y1=box.y0)),
    )
    yield from (part for has_head, part in sides if has_head)


def _balance(room: Box, face: Box) -> Box:
    """The most of ``room`` that is not too long, and does not have ``face`` at its edge."""
    nearer = min(face.centre[0] - room.x0, room.x1 - face.centre[0])
    height = min(room.height, max(2 * face.height, (room.y1 - face.centre[1]) / (1 - _LOWEST)))
    width = min(room.width, _LONGEST * height, nearer / (1 - _MOST_ASIDE))
    return _narrow(room, face, width, min(height, _LONGEST * width))


def _narrow(room: Box, face: Box, width: float, height: float) -> Box:
    width = min(width, room.width)
    height = min(height, room.height)
    x = min(max(face.centre[0] - width / 2, room.x0), room.x1 - width)
    y = min(max(face.y0 - max(0.55 * face.height, 0.2 * height), room.y0), room.y1 - height)
    return Box(x, y, x + width, y + height)
