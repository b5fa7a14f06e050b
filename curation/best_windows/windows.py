"""Rank the candidate windows of a clip by their motion, among those that pass the rules.

A *window* is a range of frames that can become a training sample. The rules check its own statistics together with
those of its clip. *Measures* are plug-ins that compute further statistics, and are expensive.
"""

from collections.abc import Callable, Mapping
from dataclasses import replace

import numpy as np

from faceloom.curation.analysis.followed import FollowedClip
from faceloom.curation.analysis.per_frame import Span
from faceloom.curation.config import CurationConfig
from faceloom.curation.crop.window import outside
from faceloom.curation.measure.occlusion import occluded
from faceloom.curation.motion.statistics import beyond_limits
from faceloom.curation.rules.table import first_failure
from faceloom.curation.selection.candidates import Candidate, candidates
from faceloom.curation.selection.window import top_windows

_MAX_OCCLUSION_FRAMES = 720
"""The most frames whose skin colours are compared at a time to detect occlusion. This takes 10 kB per frame."""


def candidates_between_extremes(clip: FollowedClip, config: CurationConfig) -> list[Candidate]:
    """Return candidate windows that avoid the clip's extreme frames, or an empty list if it has no such frames.

    An extreme frame exceeds a threshold on its own: the head is turned too far or moves too fast, or the face is
    covered or partly outside the image.
    """
    track = clip.track

    # `clear` marks the frames that windows may use, which so far are those without a second character. The extreme
    # frames are removed from it, in each span in which the face is tracked without a cut.
    clear = clip.clear.copy()
    for start, stop in clip.shots(config.character.max_gap):
        record = track.record.frames(slice(start, stop))
        is_extreme = beyond_limits(record.pose, clip.sampling.fps, config.motion)
        # Test the face's box only in frames in which it was `found`. `content` is the image inside the black bars.
        is_extreme[record.found] |= outside(clip.per_frame.boxes[start:stop][record.found], clip.census.content)
        clear[start:stop] &= ~is_extreme

        # Split the span into the fewest equal chunks that stay within the limit. `-(-a // b)` rounds up.
        for chunk in np.array_split(np.arange(start, stop), -(-(stop - start) // _MAX_OCCLUSION_FRAMES)):
            pose = track.record.pose[chunk]
            clear[chunk] &= ~occluded(track.skin[chunk], track.forehead[chunk], config.occlusion, pose)
    return [] if (clear == clip.clear).all() else candidates(replace(clip, clear=clear), config)


def best_windows(
    candidates: list[Candidate], statistics: Mapping[str, float], config: CurationConfig
) -> list[Candidate]:
    """Return up to ``window.most`` windows that pass every rule, with the most motion first.

    If none passes, return just the candidate with the most motion.

    Args:
        statistics: The statistics of the clip.
    """
    passing = passing_windows(candidates, statistics, config)
    return _select_by_motion(passing, config.window.most) if passing else _select_by_motion(candidates, 1)


def best_measured(
    candidates: list[Candidate],
    statistics: Mapping[str, float],
    config: CurationConfig,
    measure: Callable[[Candidate], Mapping[str, float]],
) -> list[Candidate]:
    """Return up to ``window.most`` windows that pass every rule, including the measures, with the most motion first.

    Measures are slow, so they run only on windows that pass all other rules, best first, until enough have passed. If
    no window passes in the end, the result is the rejected one with the most motion. The returned windows include the
    measured statistics.

    Args:
        statistics: The statistics of the clip.
        measure: Runs the measures on a window, and returns their statistics.
    """

    def add_measures(window: Candidate) -> Candidate:
        return replace(window, statistics={**window.statistics, **measure(window)})

    remaining = passing_windows(candidates, statistics, config)
    if not remaining:
        return [add_measures(window) for window in _select_by_motion(candidates, 1)]

    # Measure one window of the current best at a time. If it fails, choose the best again without it, because a window
    # that it overlapped may now qualify. The search ends when all of the best are measured.
    measured_spans: set[Span] = set()
    failed_windows: list[Candidate] = []
    while best := _select_by_motion(remaining, config.window.most):
        next_window = next((window for window in best if (window.start, window.stop) not in measured_spans), None)
        if next_window is None:
            return best
        measured_spans.add((next_window.start, next_window.stop))
        measured_window = add_measures(next_window)
        passing = passing_windows([measured_window], statistics, config)
        failed_windows += [] if passing else [measured_window]
        # Replace the window with its measured version, or drop it. Keep the order, which decides ties.
        remaining = [survivor for window in remaining for survivor in (passing if window is next_window else [window])]
    return _select_by_motion(failed_windows, 1)


def passing_windows(
    candidates: list[Candidate], statistics: Mapping[str, float], config: CurationConfig
) -> list[Candidate]:
    """Return the windows that pass every rule, judged on their own statistics and on the clip's ``statistics``."""
    return [window for window in candidates if first_failure({**statistics, **window.statistics}, config) is None]


def _select_by_motion(windows: list[Candidate], max_windows: int) -> list[Candidate]:
    """Return up to ``max_windows`` windows, highest motion score first.

    One that largely overlaps a better one is skipped.
    """
    spans = [(window.start, window.stop) for window in windows]
    scores = [window.statistics["motion_score"] for window in windows]
    return [windows[i] for i in top_windows(spans, scores, max_windows)]
