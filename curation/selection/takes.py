"""Find the spans of a shot that can become *takes*, which are long exported clips of any length.

Trainers draw a few seconds at random from a take, so every part of it must pass the filters. Checking only the whole
take would not ensure that: most filters tolerate a fraction of bad frames, and some models see only a few frames of a
window. So a shot is first covered with *sections*, which are windows as long as an ordinary sample.
"""

import math
from collections.abc import Callable, Iterator

import numpy as np

from faceloom.curation.analysis.per_frame import Span


def find_passing_runs[Reason](
    span: Span, section_length: int, step: int, check: Callable[[Span], Reason | None], reasons: list[Reason | None]
) -> Iterator[Span]:
    """Yield the runs of frames in ``span`` that can be covered with passing sections, from left to right.

    Args:
        section_length: The length of a section. The span must be at least as long.
        step: The precision, in frames, with which the ends of a run are located.
        check: Returns the reason why a section fails, or None if it passes.
        reasons: One entry per frame. The frames of each failed section get its reason, even if they end up in a run.
    """
    start, stop = span

    def passes(section_stop: int) -> bool:
        if (reason := check((section_stop - section_length, section_stop))) is not None:
            reasons[section_stop - section_length : section_stop] = [reason] * section_length
        return reason is None

    while start + section_length <= stop:
        if not passes(run_stop := start + section_length):
            # Never step over the last position at which a section fits.
            start = min(start + step, stop - section_length) if run_stop < stop else stop
            continue

        # Add whole sections, of which the last may overlap the one before it. After a failure, bisect for the end.
        next_stop = run_stop
        while run_stop < stop and passes(next_stop := min(run_stop + section_length, stop)):
            run_stop = next_stop
        while next_stop - run_stop > step:
            middle = (run_stop + next_stop) // 2
            run_stop, next_stop = (middle, next_stop) if passes(middle) else (run_stop, middle)
        yield start, run_stop
        start = run_stop

    # The frames after the last run may be too few for a section of their own.
    if start < stop:
        reasons[start:stop] = [reasons[start]] * (stop - start)


def trim_run(run: Span, shot: Span, margin: int, min_length: int) -> Span:
    """Remove up to ``margin`` frames from each end of a run that lies at a fault, and not at an end of its shot.

    The filters tolerate a few bad frames, so such an end usually still shows a part of the fault. The run keeps at
    least ``min_length`` frames.
    """
    start, stop = run
    follows_fault = start > shot[0]
    precedes_fault = stop < shot[1]
    margin = min(margin, (stop - start - min_length) // max(1, follows_fault + precedes_fault))
    return start + margin * follows_fault, stop - margin * precedes_fault


def split_at_turns(
    is_own: np.ndarray, is_other: np.ndarray, max_other: float, max_own: float, max_length: int
) -> Iterator[Span]:
    """Yield the spans in which a person either speaks alone or only listens, from left to right.

    Neighbouring spans meet in the middle of the pause between two voices. A span may contain a little of the wrong
    voice, such as a short "yes", but does not begin or end with it. Frames with both voices suit neither kind of span.

    Args:
        is_own: Whether the person's voice is heard in each frame, bool ``[T]``.
        is_other: The same for any other voice.
        max_other: How many frames with another voice a speaker's take may have.
        max_own: How many frames with the person's voice a listener's take may have.
        max_length: The length of the longest take. The limits apply to any part of a span that is this long.
    """
    start = 0
    while len(single_voice_frames := np.flatnonzero(is_own[start:] != is_other[start:])):
        # The next voice that is heard alone determines the kind of span.
        first = start + int(single_voice_frames[0])
        is_right, is_wrong, max_wrong = (is_own, is_other, max_other) if is_own[first] else (is_other, is_own, max_own)
        start += int(np.flatnonzero(is_wrong[start:first]).max(initial=-1)) + 1

        # Find where there has been too much of the wrong voice, and go back to where the right one was last heard.
        wrong_frames = first + np.flatnonzero(is_wrong[first:])
        num_recent = np.arange(1, len(wrong_frames) + 1) - np.searchsorted(wrong_frames, wrong_frames - max_length + 1)
        limit = int(wrong_frames[num_recent > max_wrong].min(initial=len(is_own)))
        last = first + int(np.flatnonzero((is_right & ~is_wrong)[first:limit])[-1])
        later_frames = wrong_frames[wrong_frames > last]
        stop = (last + 1 + int(later_frames[0])) // 2 if len(later_frames) else len(is_own)
        yield start, stop
        start = stop


def choose_take_length(num_frames: int, min_length: int, max_length: int) -> int:
    """Return the length of the first take of a run, which is divided evenly into as few takes as possible."""
    return max(min_length, math.ceil(num_frames / math.ceil(num_frames / max_length)))
