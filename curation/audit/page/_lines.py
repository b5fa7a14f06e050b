"""Places the stretches of a source in the lines of its timeline."""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from typing import Any

_SAME_S = 0.05  # clips are cut at times, and stretches at frames


@dataclass
class _Appearance:
    """The stretches of one lane that follow each other, by their positions."""

    t0_s: float
    t1_s: float
    lane: int
    stretches: list[int]


def lines_of(stretches: Sequence[Mapping[str, Any]]) -> list[int]:
    """The line of each of the ``stretches``, which are in the order of time.

    A person stays in one line until they leave, and somebody else may then take it. So there are only as many lines as
    people are seen at once, or as clips and windows overlap. People who appear together are in reading order.
    """
    lines = [0] * len(stretches)
    ends_s: list[float] = []
    for appearance in sorted(_appearances(stretches), key=lambda each: (each.t0_s, each.lane)):
        line = next((at for at, end_s in enumerate(ends_s) if end_s <= appearance.t0_s + _SAME_S), len(ends_s))
        ends_s[line : line + 1] = [appearance.t1_s]
        for at in appearance.stretches:
            lines[at] = line
    return lines


def _appearances(stretches: Sequence[Mapping[str, Any]]) -> list[_Appearance]:
    found: list[_Appearance] = []
    latest: dict[object, _Appearance] = {}
    for at, stretch in enumerate(stretches):
        # Numbers of lanes begin anew with each shot, but the face is then at another place.
        key = stretch["clip_id"], stretch["lane"], tuple(stretch["face"] or ())
        if key not in latest or abs(latest[key].t1_s - stretch["t0_s"]) > _SAME_S:
            latest[key] = _Appearance(stretch["t0_s"], stretch["t1_s"], stretch["lane"] or 0, [])
            found.append(latest[key])
        latest[key].t1_s = stretch["t1_s"]
        latest[key].stretches.append(at)
    return found
