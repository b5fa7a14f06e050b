"""Ranks the windows of a clip."""

from collections.abc import Callable, Mapping
from dataclasses import replace

import numpy as np

from faceloom.curation._analyse.followed import FollowedClip
from faceloom.curation._analyse.per_frame import Span
from faceloom.curation._select.candidates import Candidate, candidates
from faceloom.curation._select.window import top_windows
from faceloom.curation.config import CurationConfig
from faceloom.curation.crop._crop import outside
from faceloom.curation.measure.occlusion import occluded
from faceloom.curation.motion._motion import beyond_limits
from faceloom.curation.rules.table import first_failure

_COMPARED = 720
"""Most frames whose colours are compared at a time, which takes 10 kB per frame."""


def candidates_between_extremes(clip: FollowedClip, config: CurationConfig) -> list[Candidate]:
    """Windows that show no frame that breaks a limit on its own, where ``clip`` has such frames.

    In those frames, the head is turned too far or moves too fast, or the face is partly outside the picture or covered.
    """
    track = clip.track
    clear = clip.clear.copy()
    for start, stop in clip.shots(config.character.max_gap):
        record = track.record.frames(slice(start, stop))
        extreme = beyond_limits(record.pose, clip.sampling.fps, config.motion)
        extreme[record.found] |= outside(clip._per_frame.boxes[start:stop][record.found], clip.census.content)
        clear[start:stop] &= ~extreme
        for part in np.array_split(np.arange(start, stop), -(-(stop - start) // _COMPARED)):
            pose = track.record.pose[part]
            clear[part] &= ~occluded(track.skin[part], track.forehead[part], config.occlusion, pose)
    return [] if (clear == clip.clear).all() else candidates(replace(clip, clear=clear), config)


def best_windows(
    candidates: list[Candidate], statistics: Mapping[str, float], config: CurationConfig
) -> list[Candidate]:
    """Those windows that pass every rule and move most, the best first. If none passes, the one that moves most."""
    passing = passing_windows(candidates, statistics, config)
    return _liveliest(passing, config.window.most) if passing else _liveliest(candidates, 1)


def best_measured(
    candidates: list[Candidate],
    statistics: Mapping[str, float],
    config: CurationConfig,
    measure: Callable[[Candidate], Mapping[str, float]],
) -> list[Candidate]:
    """Like :func:`best_windows`, also by the statistics that ``measure`` gives of a window, which the result has, too.

    They take long. So they are measured only of windows that pass every other rule, the best first. If none does, they are
    measured of the one that moves most.
    """

    def measured(window: Candidate) -> Candidate:
        return replace(window, statistics={**window.statistics, **measure(window)})

    left = passing_windows(candidates, statistics, config)
    if not left:
        return [measured(window) for window in _liveliest(candidates, 1)]
    known: set[Span] = set()
    failed: list[Candidate] = []
    while best := _liveliest(left, config.window.most):
        new = next((window for window in best if (window.start, window.stop) not in known), None)
        if new is None:
            return best
        known.add((new.start, new.stop))
        looked_at = measured(new)
        passed = passing_windows([looked_at], statistics, config)
        failed += [] if passed else [looked_at]
        left = [kept for window in left for kept in (passed if window is new else [window])]  # in order, for ties
    return _liveliest(failed, 1)


def passing_windows(
    candidates: list[Candidate], statistics: Mapping[str, float], config: CurationConfig
) -> list[Candidate]:
    """Those windows of a clip with these ``statistics`` that pass every rule."""
    return [c for c in candidates if first_failure({**statistics, **c.statistics}, config) is None]


def _liveliest(windows: list[Candidate], most: int) -> list[Candidate]:
    spans = [(window.start, window.stop) for window in windows]
    scores = [window.statistics["motion_score"] for window in windows]
    return [windows[i] for i in top_windows(spans, scores, most)]
