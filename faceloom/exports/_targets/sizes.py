"""The sizes of exported clips: the models' own, and those that ``--size`` names."""

import re
from collections.abc import Collection, Mapping

from faceloom.errors import UserError

Size = tuple[int, int]
"""Width and height in px."""
SizePresets = Mapping[str, tuple[Size, ...]]
"""Landscape, upright and square, by the name that ``--size`` takes."""

SHORTEST, LONGEST = 64, 1920
"""Limits of each side in px."""

WAN_SIZES: SizePresets = {
    "480p": ((832, 480), (480, 832), (624, 624)),
    "720p": ((1280, 720), (720, 1280), (960, 960)),
}
MULTIPLE_OF_32_SIZES: SizePresets = {
    "480p": ((832, 480), (480, 832), (640, 640)),
    "720p": ((1280, 704), (704, 1280), (960, 960)),
}
"""For LTX-2 and MiniMax-H3."""
SMALL_SIZE, SMALL_NON_SQUARE_SIZE = (480, 480), (448, 480)
"""For small videos. A square leaves out captions and logos best. The second is for trainers that take a shape only once."""

_WRITTEN = re.compile(r"([0-9]{1,9})\s*[x×]\s*([0-9]{1,9})")


def parse_sizes(given: str, named: SizePresets, multiple: int) -> tuple[Size, ...]:
    """The sizes of a text such as ``480p`` or ``832x480,640x640``, each once.

    Raises :class:`UserError` if a side is out of range or no ``multiple``, or if two sizes have one shape.
    """
    sizes: list[Size] = []
    for item in filter(None, map(str.strip, given.lower().split(","))):
        if item in named:
            sizes += named[item]
        elif match := _WRITTEN.fullmatch(item):
            size = int(match[1]), int(match[2])
            if size != (nearest := _nearest(size, multiple)):
                raise UserError(
                    f"--size {given}: width and height must be multiples of {multiple}, from {SHORTEST} to {LONGEST}; "
                    f"the nearest to {format_sizes([size])} is {format_sizes([nearest])}"
                )
            sizes.append(size)
        else:
            sizes.clear()
            break
    if not sizes:
        first = next(iter(named.values()))[0]
        raise UserError(
            f"--size {given}: choose {' or '.join(named)}, or give WIDTHxHEIGHT, such as {format_sizes([first])}"
        )
    sizes = list(dict.fromkeys(sizes))
    for number, (width, height) in enumerate(sizes):
        # Trainers choose a bucket by its shape alone, so they would scale one of the two.
        if twins := [other for other in sizes[:number] if other[0] * height == other[1] * width]:
            raise UserError(
                f"--size {given}: {format_sizes(twins)} and {width}x{height} have the same shape; keep one, and make a second "
                "export for the other"
            )
    return tuple(sizes)


def find_size_family(sizes: Collection[Size], named: SizePresets) -> tuple[Size, ...] | None:
    """The named sizes that all of ``sizes`` are among, if there are such."""
    return next((own for own in named.values() if set(sizes) <= set(own)), None)


def area(size: Size) -> int:
    """In px."""
    return size[0] * size[1]


def format_sizes(sizes: Collection[Size]) -> str:
    """As ``--size`` takes them."""
    return ",".join(f"{width}x{height}" for width, height in sizes)


def _nearest(size: Size, multiple: int) -> Size:
    """The valid size that is nearest. A tie goes to the smaller, which needs no enlargement."""
    scale = min(1.0, LONGEST / max(*size, 1))
    width, height = (max(SHORTEST, (round(side * scale) + (multiple - 1) // 2) // multiple * multiple) for side in size)
    return width, height
