"""Parse and format the option ``--frames``, which takes one frame count, several, ``auto`` or ``take``."""

import operator
from collections.abc import Iterable, Sequence

from faceloom.errors import UserError

Frames = int | str | Sequence[int]
"""A value of ``--frames``: ``81``, ``[49, 81]``, or command-line text such as ``"81"``, ``"49,81"`` or ``"auto"``."""
Lengths = tuple[int, ...]
"""The frame counts that exported clips may have, in ascending order. There is at least one."""

AUTO = "auto"
TAKE = "take"


def is_auto(frames: Frames | None) -> bool:
    """Return whether the value of ``--frames`` is ``auto``, which lets Faceloom choose the clip lengths."""
    return isinstance(frames, str) and frames.strip().lower() == AUTO


def is_take(frames: Frames | None) -> bool:
    """Return whether the value of ``--frames`` is ``take``, which makes each clip as long as its footage allows."""
    return isinstance(frames, str) and frames.strip().lower() == TAKE


def parse_frames(frames: Frames) -> Lengths:
    """Return the distinct frame counts in a value of ``--frames``, in ascending order.

    Raises:
        UserError: Unless the value consists of one or more positive integers. ``auto`` and ``take`` are not accepted.
    """
    try:
        if isinstance(frames, str):
            frame_counts = {int(item) for item in frames.split(",") if item.strip()}
        else:
            frame_counts = set(map(operator.index, frames if isinstance(frames, Iterable) else [frames]))
    except TypeError, ValueError:
        frame_counts = set()
    if min(frame_counts, default=0) < 1:
        raise UserError(
            f"--frames {frames}: pass a number of frames such as 81, several such as 49,81, or {AUTO} or {TAKE}"
        )
    return tuple(sorted(frame_counts))


def format_frames_option(frames: Frames) -> str:
    """Format a value of ``--frames`` as it is written on the command line."""
    return ",".join(map(str, frames)) if isinstance(frames, Iterable) and not isinstance(frames, str) else str(frames)


def describe_lengths(lengths: Lengths) -> str:
    """Describe clip lengths for a message: ``81``, ``49 or 81``, or a range such as ``41 to 81`` if there are more than
    three.
    """
    *shorter_lengths, longest = lengths
    if len(shorter_lengths) > 2:
        return f"{shorter_lengths[0]} to {longest}"
    return f"{', '.join(map(str, shorter_lengths))} or {longest}" if shorter_lengths else str(longest)
