"""Arrange the stretches of a source video in the horizontal lines of its timeline on the audit page.

Stretches that overlap in time are spread over several lines. If people have been identified, the main ones each get
their own.

A stretch is a row with its times ``t0_s`` and ``t1_s``, its ``lane`` number and its ``face`` box, which are None if it
belongs to nobody. Its ``seconds`` is its portion of the source's duration, in which each instant counts only once.
"""

from collections import defaultdict
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from typing import Any

_TIME_TOLERANCE_S = 0.05
"""Times that differ by no more than this count as equal, because videos are split at arbitrary times but stretches at
frames.
"""
MAX_OWN_LINES = 12
"""The maximum number of people who get a line of their own."""
MAX_SHARED_LINES = 6
"""The maximum number of further lines, which all other faces share."""
_MIN_OWN_LINE_S = 3.0
"""How long a person without a sample must be visible to get a line of their own."""


@dataclass
class _Appearance:
    """A run of consecutive stretches of one face track.

    Attributes:
        stretches: The indices of the stretches in the source's list.
    """

    t0_s: float
    t1_s: float
    face_track: int
    stretches: list[int]


def assign_lines_by_person(stretches: Sequence[Mapping[str, Any]]) -> tuple[list[int], dict[str, Any] | None]:
    """Assign each stretch to a line of the timeline, so that each of the main people has a line of their own.

    People are ranked by their kept time and then by their visible time. All others share the lines below. If no stretch
    has a ``person``, the lines come from :func:`assign_timeline_lines`.

    Returns:
        The line of each stretch, and a description of the people, which is None if there are none. In it, ``known`` has
        the id and name of each person by rank, ``own`` is the number of people with their own line, and ``of`` has the
        rank of each stretch's person, or None.
    """
    kept_and_seen_s: defaultdict[str, list[float]] = defaultdict(lambda: [0.0, 0.0])
    names = {}
    for stretch in stretches:
        if person := stretch.get("person"):
            length_s = stretch["t1_s"] - stretch["t0_s"]
            kept_and_seen_s[person][0] += length_s * (stretch["outcome"] == "kept")
            kept_and_seen_s[person][1] += length_s
            names[person] = stretch["person_name"]
    if not kept_and_seen_s:
        return assign_timeline_lines(stretches), None

    rank_by_person = {
        person: rank
        for rank, person in enumerate(sorted(kept_and_seen_s, key=kept_and_seen_s.__getitem__, reverse=True))
    }
    num_own_lines = min(
        MAX_OWN_LINES, sum(kept_s > 0 or seen_s >= _MIN_OWN_LINE_S for kept_s, seen_s in kept_and_seen_s.values())
    )
    person_ranks = [rank_by_person.get(stretch["person"]) for stretch in stretches]

    # A person's own line is their rank. The other faces then move to the shared lines, which wrap around if there are
    # too few. Stretches that show nobody stay at line 0.
    lines = [rank or 0 for rank in person_ranks]
    shared_indices = [
        index
        for index, rank in enumerate(person_ranks)
        if (rank is None or rank >= num_own_lines) and not _shows_nobody(stretches[index])
    ]
    for index, line in zip(
        shared_indices, assign_timeline_lines([stretches[index] for index in shared_indices]), strict=True
    ):
        lines[index] = num_own_lines + line % MAX_SHARED_LINES
    return lines, {
        "known": [[person, names[person]] for person in rank_by_person],
        "own": num_own_lines,
        "of": person_ranks,
    }


def _shows_nobody(stretch: Mapping[str, Any]) -> bool:
    """Return whether a stretch has no face track, and overlaps no stretch that has one.

    Such an overlap is possible because several videos of the manifest may cover the same time of a source. The page
    draws a stretch that shows nobody across all lines.
    """
    # Overlapping stretches share their `seconds`, so one that has its full length overlaps no stretch with a face.
    return bool(
        stretch["lane"] is None and stretch["seconds"] >= stretch["t1_s"] - stretch["t0_s"] - _TIME_TOLERANCE_S / 2
    )


def assign_timeline_lines(stretches: Sequence[Mapping[str, Any]]) -> list[int]:
    """Assign each stretch, given in chronological order, to the first line of the timeline that is free.

    A face stays in one line until it disappears, and another may then take that line. So there are only as many lines
    as there are people visible at once, or as videos and samples overlap. People who appear together are in reading
    order.
    """
    lines = [0] * len(stretches)
    line_ends_s: list[float] = []
    for appearance in sorted(
        _group_appearances(stretches), key=lambda appearance: (appearance.t0_s, appearance.face_track)
    ):
        line = next(
            (index for index, end_s in enumerate(line_ends_s) if end_s <= appearance.t0_s + _TIME_TOLERANCE_S),
            len(line_ends_s),
        )
        line_ends_s[line : line + 1] = [appearance.t1_s]  # This appends if the line is new.
        for index in appearance.stretches:
            lines[index] = line
    return lines


def _group_appearances(stretches: Sequence[Mapping[str, Any]]) -> list[_Appearance]:
    """Group chronologically ordered stretches into runs that belong to the same face track and follow each other
    without a gap.
    """
    appearances: list[_Appearance] = []
    latest_by_face_track: dict[object, _Appearance] = {}
    for index, stretch in enumerate(stretches):
        # Face track numbers restart in each shot, so the face box is part of the key: in a new shot, the face is in
        # another place.
        key = stretch["clip_id"], stretch["lane"], tuple(stretch["face"] or ())
        if key not in latest_by_face_track or abs(latest_by_face_track[key].t1_s - stretch["t0_s"]) > _TIME_TOLERANCE_S:
            latest_by_face_track[key] = _Appearance(stretch["t0_s"], stretch["t1_s"], stretch["lane"] or 0, [])
            appearances.append(latest_by_face_track[key])
        latest_by_face_track[key].t1_s = stretch["t1_s"]
        latest_by_face_track[key].stretches.append(index)
    return appearances
