"""Fills the shots of one followed face with windows that do not overlap, and says what cost the frames between them."""

from collections.abc import Iterator, Mapping
from dataclasses import dataclass, field, replace

import numpy as np

from faceloom.curation._analyse.lanes import too_short
from faceloom.curation._select.candidates import Candidate, Span, _alone, _candidate
from faceloom.curation._select.judging import Judge
from faceloom.curation._select.pauses import words_cut
from faceloom.curation._select.trial import Trial
from faceloom.curation._select.window import followed
from faceloom.curation._vision.spans import runs_of
from faceloom.curation.rules.outcome import Rejected

_STEP = 3
"""Frames by which a window moves on if it breaks a rule."""
_MEASURED_STEP = 12
"""The same for the rule of a measure, because each try runs networks."""
_PAUSE_S = 2.0  # how much later a window may begin, so as not to cut a word
_COSTLY_PAUSE_S, _MANY = 1.0, 6
"""Where at least so many windows still fit, one may move so far although that costs time."""


@dataclass(frozen=True, eq=False)
class Loss:
    """The ``rule`` that cost some frames, and the ``statistics`` that break it, which may be those of a ``window``."""

    rule: Rejected
    statistics: Mapping[str, float]
    window: Candidate | None = None


@dataclass
class Tiling:
    """The ``windows`` that passed, in order. ``losses`` has, for each frame outside them, what cost it; None if no rule."""

    losses: list[Loss | None]
    windows: list[Candidate] = field(default_factory=list)


def tile(judge: Judge, brief: bool = False) -> Tiling:
    """Take the earliest window that passes, again and again, which gives as many as fit. Shorter ones then fill the gaps.

    ``brief`` is faster, and gives the same windows and rules. But a loss may then lack its window and its statistics.
    """
    clip, config = judge.clip, judge.config
    found, fps, least = clip.track.record.found, clip.sampling.fps, config.window.min_frames
    lost = Loss(*too_short("face_lost", "track_run_s", 0, fps, least))
    second = Loss(*too_short("second_face_in_shot", "single_run_s", 0, fps, least))
    tiling = Tiling([lost if clear else second for clear in clip.clear])
    for shot in clip.shots(config.character.max_gap):
        start, stop = shot
        if stop - start < least:
            ends_at_cut = any(at < len(found) and clip.track.starts[at] for at in shot)
            cause = ("shot_too_short", "shot_run_s") if ends_at_cut else ("face_lost", "track_run_s")
            tiling.losses[start:stop] = [Loss(*too_short(*cause, stop - start, fps, least))] * (stop - start)
            continue
        tiling.losses[start:stop] = [None] * (stop - start)
        full = list(_fill(judge, shot, shot, config.window.frames, tiling, brief))
        free = np.ones(stop, bool)
        for first, end in [(0, start), *((window.start, window.stop) for window in full)]:
            free[first:end] = False
        gaps = runs_of(free) if least < config.window.frames else []
        short = [window for gap in gaps for window in _fill(judge, shot, gap, least, tiling, brief)]
        tiling.windows += sorted(full + short, key=lambda window: window.start)
    return tiling


def _fill(judge: Judge, shot: Span, span: Span, length: int, tiling: Tiling, brief: bool) -> Iterator[Candidate]:
    """Windows of at least ``length`` frames within ``span``. Notes in ``tiling`` what cost the other frames."""
    at, stop = span
    while at + length <= stop:
        tried = _cheaply(judge, shot, (at, at + length), brief)
        step = _STEP
        if isinstance(tried, Candidate):
            ends = range(min(stop, at + judge.config.window.frames), at + length, -_STEP)
            longer = (_cheaply(judge, shot, (at, end), brief=True) for end in ends)
            window = judge.complete(next((each for each in longer if isinstance(each, Candidate)), tried))
            if (broken := judge.broken(window)) is None:
                fitting, spare = divmod(stop - at, length)
                if fitting >= _MANY:
                    spare = max(spare, round(_COSTLY_PAUSE_S * judge.clip.sampling.fps))
                window = _in_pause(judge, shot, window, spare)
                if length == judge.config.window.frames:  # what made earlier tries fail lies in front of this window
                    tiling.losses[at:stop] = [None] * (stop - at)
                yield window
                at = window.stop
                continue
            tried, step = _loss(judge, broken, window), _MEASURED_STEP
        tiling.losses[at : at + length] = [tried] * length
        at = min(at + step, stop - length) if at + length < stop else stop


def _cheaply(judge: Judge, shot: Span, span: Span, brief: bool) -> Candidate | Loss:
    """The window ``span``, if it passes the rules that need no measure. If ``brief``, a loss has only its rule."""
    clip, config = judge.clip, judge.config
    if not followed(clip.track.record.found[slice(*span)], config.character):
        return Loss(Rejected("no_window", 0.0, 1.0), {"windows": 0.0})
    if not _alone(clip, span, config):
        return Loss(*too_short("second_face_in_shot", "single_run_s", 0, clip.sampling.fps, config.window.min_frames))
    trial = Trial(clip, shot, span, config)
    if brief and (broken := trial.broken(judge.statistics)):
        return Loss(broken, {})
    window = _candidate(clip, trial, config)
    broken = judge.broken(window)
    return window if broken is None else _loss(judge, broken, window)


def _loss(judge: Judge, rule: Rejected, window: Candidate) -> Loss:
    """Hundreds of windows may fail, so none keeps its own copy of the landmarks."""
    shared = judge.clip.track.record.frames(slice(window.start, window.stop))
    return Loss(rule, window.statistics, replace(window, record=shared))


def _in_pause(judge: Judge, shot: Span, window: Candidate, spare: int) -> Candidate:
    """``window``, or one up to ``spare`` frames later whose exported clip cuts fewer words."""
    sampling, seconds = judge.clip.sampling, judge.config.export.seconds
    spare = min(spare, round(_PAUSE_S * sampling.fps), shot[1] - window.stop)
    if not (seconds and spare) or window.stop - window.start < judge.config.window.frames:
        return window
    if (words := judge.spoken(window)) is None:
        return window
    later = int(words_cut(sampling.times_s[window.start : window.start + spare + 1], seconds, words).argmin())
    moved = _cheaply(judge, shot, (window.start + later, window.stop + later), brief=True) if later else None
    return (judge.passed(moved) if isinstance(moved, Candidate) else None) or window
