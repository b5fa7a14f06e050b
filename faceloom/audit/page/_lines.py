"""Places the stretches of a source in the lines of its timeline."""

from collections import defaultdict
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from typing import Any

_SAME_S = 0.05  # clips are cut at times, and stretches at frames
MOST_OWN_LINES = 12
MOST_SHARED_LINES = 6
_PASSING_S = 3.0
"""Somebody without a sample needs to be seen for so long to get a line."""


@dataclass
class _Appearance:
    """The stretches of one lane that follow each other, by their positions."""

    t0_s: float
    t1_s: float
    lane: int
    stretches: list[int]


def assign_lines_by_person(stretches: Sequence[Mapping[str, Any]]) -> tuple[list[int], dict[str, Any] | None]:
    """The line of each of the ``stretches``, and who is in them; :func:`assign_timeline_lines` and None if none has a ``person``.

    Those with most time get a line each, and all others share the lines below. ``known`` has the id and name of each person,
    of whom the first ``own`` have a line. ``of`` has the position of each stretch's person there, or None.
    """
    seconds: defaultdict[str, list[float]] = defaultdict(lambda: [0.0, 0.0])
    names = {}
    for stretch in stretches:
        if person := stretch.get("person"):
            length_s = stretch["t1_s"] - stretch["t0_s"]
            seconds[person][0] += length_s * (stretch["outcome"] == "kept")
            seconds[person][1] += length_s
            names[person] = stretch["person_name"]
    if not seconds:
        return assign_timeline_lines(stretches), None
    place = {person: at for at, person in enumerate(sorted(seconds, key=seconds.__getitem__, reverse=True))}
    own = min(MOST_OWN_LINES, sum(kept_s > 0 or seen_s >= _PASSING_S for kept_s, seen_s in seconds.values()))
    of = [place.get(stretch["person"]) for stretch in stretches]
    lines = [at or 0 for at in of]
    others = [n for n, at in enumerate(of) if (at is None or at >= own) and not _is_empty_picture(stretches[n])]
    for number, line in zip(others, assign_timeline_lines([stretches[number] for number in others]), strict=True):
        lines[number] = own + line % MOST_SHARED_LINES
    return lines, {"known": [[person, names[person]] for person in place], "own": own, "of": of}


def _is_empty_picture(stretch: Mapping[str, Any]) -> bool:
    """Whether nobody is seen, in any clip. The page draws that across all lines."""
    return bool(stretch["lane"] is None and stretch["seconds"] >= stretch["t1_s"] - stretch["t0_s"] - _SAME_S / 2)


def assign_timeline_lines(stretches: Sequence[Mapping[str, Any]]) -> list[int]:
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
