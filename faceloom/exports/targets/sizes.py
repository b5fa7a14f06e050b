"""The sizes of exported clips: the models' presets, and the parsing of ``--size``."""

import re
from collections.abc import Collection, Mapping

from faceloom.errors import UserError
from faceloom.record_types import Size

SizePresets = Mapping[str, tuple[Size, ...]]
"""Maps a name that ``--size`` accepts, such as ``480p``, to its sizes, in the order landscape, portrait, square."""

SHORTEST = 64
"""The minimum width and height in pixels."""
LONGEST = 1920
"""The maximum width and height in pixels."""

WAN_SIZES: SizePresets = {
    "480p": ((832, 480), (480, 832), (624, 624)),
    "720p": ((1280, 720), (720, 1280), (960, 960)),
}
MULTIPLE_OF_32_SIZES: SizePresets = {
    "480p": ((832, 480), (480, 832), (640, 640)),
    "720p": ((1280, 704), (704, 1280), (960, 960)),
}
"""The presets of LTX-2 and MiniMax-H3, whose sides must be multiples of 32."""
SMALL_SIZE = (480, 480)
"""The fallback size for small source videos. A square is best at keeping subtitles and logos out of the crop."""
SMALL_NON_SQUARE_SIZE = (448, 480)
"""The fallback size for small source videos, for trainers that allow only one size per aspect ratio."""

_SIZE_PATTERN = re.compile(r"([0-9]{1,9})\s*[x×]\s*([0-9]{1,9})")


def parse_sizes(option: str, presets: SizePresets, multiple: int) -> tuple[Size, ...]:
    """Return the distinct sizes in a value of ``--size``, such as ``480p`` or ``832x480,640x640``.

    Args:
        multiple: The number of pixels of which an explicit width and height must be multiples.

    Raises:
        UserError: If the text is malformed, if a side is out of range or not such a multiple, or if two sizes have the
            same aspect ratio.
    """
    sizes: list[Size] = []
    for item in filter(None, map(str.strip, option.lower().split(","))):
        if item in presets:
            sizes += presets[item]
        elif match := _SIZE_PATTERN.fullmatch(item):
            size = int(match[1]), int(match[2])
            if size != (nearest_size := _round_to_valid_size(size, multiple)):
                raise UserError(
                    f"--size {option}: width and height must be multiples of {multiple}, from {SHORTEST} to "
                    f"{LONGEST}; the nearest valid size to {format_sizes([size])} is {format_sizes([nearest_size])}"
                )
            sizes.append(size)
        else:
            sizes.clear()
            break
    if not sizes:
        example_size = next(iter(presets.values()))[0]
        raise UserError(
            f"--size {option}: choose {' or '.join(presets)}, or pass WIDTHxHEIGHT, such as "
            f"{format_sizes([example_size])}"
        )

    sizes = list(dict.fromkeys(sizes))
    for index, (width, height) in enumerate(sizes):
        # Trainers choose a size bucket by aspect ratio alone, so they would rescale one of the two sizes.
        if same_ratio_sizes := [other for other in sizes[:index] if other[0] * height == other[1] * width]:
            raise UserError(
                f"--size {option}: {format_sizes(same_ratio_sizes)} and {width}x{height} have the same aspect ratio; "
                "keep one, and make a second export for the other"
            )
    return tuple(sizes)


def find_size_family(sizes: Collection[Size], presets: SizePresets) -> tuple[Size, ...] | None:
    """Return the sizes of the first preset that contains all of ``sizes``, or None if no preset does."""
    return next((preset_sizes for preset_sizes in presets.values() if set(sizes) <= set(preset_sizes)), None)


def area(size: Size) -> int:
    """Return the number of pixels in a frame of this size."""
    return size[0] * size[1]


def format_sizes(sizes: Collection[Size]) -> str:
    """Format sizes as ``--size`` accepts them, for example ``832x480,640x640``."""
    return ",".join(f"{width}x{height}" for width, height in sizes)


def _round_to_valid_size(size: Size, multiple: int) -> Size:
    """Return the nearest size whose sides are within the limits and divisible by ``multiple``.

    A tie is rounded down, because the smaller size needs no upscaling.
    """
    # Shrink both sides in proportion until the longer one is within the limit, and then round each side.
    scale = min(1.0, LONGEST / max(*size, 1))
    width, height = (max(SHORTEST, (round(side * scale) + (multiple - 1) // 2) // multiple * multiple) for side in size)
    return width, height
