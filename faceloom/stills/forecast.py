"""Estimate what the stills cost, for the forecast of ``build --plan``."""

from faceloom.stills.needs import MAX_STILLS
from faceloom.stills.runner import MAX_PEOPLE_PER_TASK, MIN_TASKS

# These costs are measured CPU seconds.
DRIVER_S_PER_STILL = 0.003
"""The driver's time per still."""
STILLS_S_PER_FACE_TRACK = 0.053
"""The time to search one face track for candidates."""
STILLS_S_PER_TRY = 0.6
"""The time to examine one candidate for a still."""

# These values are assumed.
_FACE_TRACKS_PER_STILL = 3
_TRIES_PER_STILL = 2
_REQUESTS_PER_FACE_TRACK = 20


def count_max_people(stills_per_person: int) -> int:
    """Return the largest number of people who can get this many stills in one build."""
    return MAX_STILLS // stills_per_person


def estimate_s_per_still(num_people: float, num_tasks: float, request_s: float, fetch_s: float) -> float:
    """Estimate the wall-clock seconds for finding one still.

    Args:
        num_people: The number of people who get stills.
        num_tasks: The largest number of concurrent tasks.
        request_s: The latency of a request to the dataset, or 0 if it is local.
        fetch_s: The time to fetch a source file of the mean size, or 0 if the footage is local.
    """
    face_track_s = STILLS_S_PER_FACE_TRACK + _REQUESTS_PER_FACE_TRACK * request_s

    # With remote footage, each try is assumed to fetch one source file.
    try_s = STILLS_S_PER_TRY + fetch_s

    # The people are divided among the tasks. There are at least ``MIN_TASKS`` if there are so many people, and more if
    # a task would get too many.
    num_parallel = max(1.0, min(num_tasks, num_people, max(MIN_TASKS, num_people / MAX_PEOPLE_PER_TASK)))
    return DRIVER_S_PER_STILL + (_FACE_TRACKS_PER_STILL * face_track_s + _TRIES_PER_STILL * try_s) / num_parallel
