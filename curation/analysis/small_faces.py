"""Group the looks of a skipped span, so that its small faces get a rejection reason and an embedding.

The cuts in a skipped span are unknown, so consecutive looks are grouped for as long as their faces stay in place.
"""

from collections.abc import Sequence
from dataclasses import dataclass

import numpy as np

from faceloom.curation.analysis.census_scan import CensusFrames, select_characters
from faceloom.curation.analysis.people import select_track_in_box
from faceloom.curation.analysis.sampling import Sampling
from faceloom.curation.character.config import CharacterConfig
from faceloom.landmarks.landmarker import Face

_MAX_GROUP_LOOKS = 8
"""A longer group is split, because an unnoticed cut may have put somebody else in the same place."""
_MAX_SHIFT = 1.5
"""How far a face may move between two looks and still count as the same, in heights of its box."""

TimedFace = tuple[float, Face]
"""The time of a look, on the file's clock, and a face in it."""


@dataclass(frozen=True)
class LookGroup:
    """Consecutive looks that show the same faces, or none.

    Attributes:
        span: The ``(start, stop)`` range of the sampled frames that are nearest to these looks.
        people: For each face from left to right, its detection in every look.
    """

    span: tuple[int, int]
    people: list[list[TimedFace]]


def group_looks(
    looks: CensusFrames, sampling: Sampling, config: CharacterConfig, chosen_box: Sequence[float] | None
) -> list[LookGroup]:
    """Divide the sampled frames of a skipped span into groups, in order. There must be at least one look.

    Args:
        chosen_box: The video's box, if it has one. Only the face in it is then listed, because the video's
            ``person_id`` names that face and no other.
    """
    characters = [
        sorted(select_characters(faces, looks.size, config), key=lambda face: face.box.x0) for faces in looks.faces
    ]
    runs = [[0]]
    for index in range(1, len(characters)):
        is_full = bool(characters[index]) and len(runs[-1]) == _MAX_GROUP_LOOKS
        if is_full or not _stay_in_place(characters[index - 1], characters[index]):
            runs.append([])
        runs[-1].append(index)

    # A group ends halfway between its last look and the next.
    middles_s = [(looks.times_s[run[0] - 1] + looks.times_s[run[0]]) / 2 for run in runs[1:]]
    edges = [0, *np.searchsorted(sampling.times_s, middles_s).tolist(), len(sampling.times_s)]
    groups = []
    for run, start, stop in zip(runs, edges, edges[1:], strict=False):
        tracks = [{index: characters[index][number] for index in run} for number in range(len(characters[run[0]]))]
        if chosen_box and tracks:
            tracks = select_track_in_box(tracks, chosen_box, looks.size)
        people = [[(float(looks.times_s[index]), face) for index, face in track.items()] for track in tracks]
        if start < stop:
            groups.append(LookGroup((start, stop), people))
    return groups


def _stay_in_place(before: list[Face], after: list[Face]) -> bool:
    """Return whether two looks have the same number of faces in nearly the same places, each listed from left to right."""
    return len(before) == len(after) and all(
        np.hypot(*np.subtract(first.box.centre, second.box.centre)) <= _MAX_SHIFT * first.box.height
        for first, second in zip(before, after, strict=True)
    )
