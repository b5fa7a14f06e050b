"""What ``--frames`` takes: a number of frames, several, or ``auto``."""

import operator
from collections.abc import Iterable, Sequence

from faceloom.errors import UserError

Frames = int | str | Sequence[int]
"""``81``, ``[49, 81]``, or as on the command line: ``"81"``, ``"49,81"``, ``"auto"``."""
Lengths = tuple[int, ...]
"""Numbers of frames: at least one, ascending."""

AUTO = "auto"


def is_auto(given: Frames | None) -> bool:
    """Whether the lengths are left to Faceloom."""
    return isinstance(given, str) and given.strip().lower() == AUTO


def parse_frames(given: Frames) -> Lengths:
    """The numbers in ``given``, each once. Raises :class:`UserError` unless it has only whole numbers above 0."""
    try:
        if isinstance(given, str):
            numbers = {int(item) for item in given.split(",") if item.strip()}
        else:
            numbers = set(map(operator.index, given if isinstance(given, Iterable) else [given]))
    except (TypeError, ValueError):
        numbers = set()
    if min(numbers, default=0) < 1:
        raise UserError(f"--frames {given}: give a number of frames such as 81, several such as 49,81, or {AUTO}")
    return tuple(sorted(numbers))


def format_frames_option(given: Frames) -> str:
    """As the command line has it."""
    return ",".join(map(str, given)) if isinstance(given, Iterable) and not isinstance(given, str) else str(given)


def describe_lengths(lengths: Lengths) -> str:
    """``81``, ``49 or 81``, or for many ``41 to 81``."""
    *shorter, longest = lengths
    if len(shorter) > 2:
        return f"{shorter[0]} to {longest}"
    return f"{', '.join(map(str, shorter))} or {longest}" if shorter else str(longest)
