"""Split the shots of one tracked face into non-overlapping windows, and record why the other frames were rejected.

Windows are checked in two stages. The cheap rules use only what the analysis has already computed, such as landmarks.
The measures run models, so they see only windows that have passed the cheap rules.

A *fault* is whatever makes windows fail at some place, such as a hand over the face. A *take* is an exported clip that
lasts as long as its footage passes the rules (``export.takes``).
"""

from collections.abc import Callable, Iterable, Iterator, Mapping
from dataclasses import dataclass, field, replace
from itertools import chain

import numpy as np

from faceloom.curation.analysis.face_tracks import reject_too_short
from faceloom.curation.analysis.per_frame import Span
from faceloom.curation.audio.roles import (
    LISTENING_COLUMN,
    MAX_LISTENER_SPEECH_S,
    OVERLAP_COLUMN,
    SPEAKER_MEASURE,
    SPEAKING_COLUMN,
)
from faceloom.curation.audio.stored_turns import OTHER_VOICE, OWN_VOICE
from faceloom.curation.rules.outcome import Rejected
from faceloom.curation.rules.table import first_failure
from faceloom.curation.selection.candidates import Candidate, build_candidate, is_alone_in_window
from faceloom.curation.selection.clip_lengths import compute_export_duration_s, map_window_frames_to_seconds
from faceloom.curation.selection.takes import choose_take_length, find_passing_runs, split_at_turns, trim_run
from faceloom.curation.selection.trial import WindowTrial
from faceloom.curation.selection.window import is_tracked_well
from faceloom.curation.selection.window_judge import WindowJudge
from faceloom.landmarks.runs import find_runs
from faceloom.shards.schema import FRAMES

_STEP = 3
"""How many frames the search advances after a window fails a cheap rule."""
MEASURED_STEP = 12
"""How many frames the search advances after a measure rejects a window. It is larger because each attempt is expensive."""
_OCCLUSION_RULE = "cover_on_face"
"""This rule reports how long the face is covered, so the next attempt can start as soon as the occlusion ends."""
_MAX_PAUSE_SHIFT_S = 2.0
"""The longest delay of a window that is accepted to avoid splitting a spoken word."""
_LONG_SHOT_SHIFT_S = 1.0
"""In a long shot, a window may be delayed this much to reach a pause, even if that wastes footage."""
_LONG_SHOT_WINDOWS = 6
"""A shot counts as long while at least this many windows still fit into it."""
_MAX_FAULT_SHIFT_S = 1.0
"""The longest delay of a window that directly follows rejected frames."""
_MAX_FAULT_SHIFT_IN_RUN_S = 0.5
"""Replaces :data:`_MAX_FAULT_SHIFT_S` if more windows follow directly.

It is shorter because those windows are all delayed too, and a measure may then reject the last one.
"""
_MIN_SPLIT_GAIN_S = 0.75
"""Two short clips replace a long one only if they add more than this many seconds of footage."""
_TAKE_MARGIN_S = 0.5
"""How much of a take is given up next to rejected frames."""
_MIN_TURN_S = 0.5
"""A run with less of another voice in all is not split. So little is often the person's own voice, before the lips part."""

_ClipDurations = Mapping[int, float]
"""Maps a window's length in analysed frames to the duration in seconds of the clip that is exported from it."""


@dataclass(frozen=True, eq=False)
class FrameRejection:
    """The reason why some frames are not part of any window.

    Attributes:
        rule: The rule that failed, with the measured value and its threshold.
        statistics: The statistics on which the rule was evaluated.
        window: The rejected window, if the search got far enough to build one.
    """

    rule: Rejected
    statistics: Mapping[str, float]
    window: Candidate | None = None


@dataclass
class Tiling:
    """The result of :func:`tile_face_track`.

    Attributes:
        losses: One entry per analysed frame. For a frame outside the windows, it holds the rejection reason, or None if
            the frame was merely left over.
        windows: The accepted windows, in chronological order.
    """

    losses: list[FrameRejection | None]
    windows: list[Candidate] = field(default_factory=list)


def tile_face_track(judge: WindowJudge, brief: bool = False) -> Tiling:
    """Fill each shot with as many valid windows as possible.

    The search is greedy: it accepts the earliest window that passes, and continues after it. Full-length windows are
    placed first, and shorter ones then fill the gaps. If ``export.frames`` is set, each window instead has the length
    of the longest clip that passes. With ``export.takes``, each run of passing frames becomes one window, or several if
    it is too long.

    Args:
        judge: Holds the tracked face and the configuration, and evaluates the rules.
        brief: Skip the details of rejections. This is faster and gives the same windows and failed rules, but a
            :class:`FrameRejection` may lack its window and statistics.
    """
    tracked_face = judge.tracked_face
    config = judge.config
    face_found = tracked_face.track.record.found
    fps = tracked_face.sampling.fps
    min_frames = config.window.min_frames

    # Frames outside every shot keep these initial reasons. `tracked_face.clear` is False near a second person.
    face_lost = FrameRejection(*reject_too_short("face_lost", "track_run_s", 0, fps, min_frames))
    second_face = FrameRejection(*reject_too_short("second_face_in_shot", "single_run_s", 0, fps, min_frames))
    tiling = Tiling([face_lost if is_clear else second_face for is_clear in tracked_face.clear])

    for shot in tracked_face.shots(config.character.max_gap):
        start, stop = shot
        durations = _get_clip_durations(judge, shot) if config.export.frames else None
        if stop - start < min_frames or durations == {}:
            bounded_by_cut = any(frame < len(face_found) and tracked_face.track.starts[frame] for frame in shot)
            cause = ("shot_too_short", "shot_run_s") if bounded_by_cut else ("face_lost", "track_run_s")
            rejection = FrameRejection(*reject_too_short(*cause, stop - start, fps, min_frames))
            tiling.losses[start:stop] = [
                rejection if stop - start < min_frames else _make_short_export_rejection(judge, shot, *cause)
            ] * (stop - start)
            continue

        tiling.losses[start:stop] = [None] * (stop - start)
        if durations and config.export.takes:
            tiling.windows += _fill_with_takes(judge, shot, min(durations), tiling, brief)
            continue
        if durations:
            tiling.windows += _fill_span(judge, shot, shot, min(durations), tiling, brief, durations)
            continue

        full_windows = list(_fill_span(judge, shot, shot, config.window.frames, tiling, brief))
        is_free = np.ones(stop, bool)
        for used_start, used_stop in [(0, start), *((window.start, window.stop) for window in full_windows)]:
            is_free[used_start:used_stop] = False
        gaps = find_runs(is_free) if min_frames < config.window.frames else []
        short_windows = [window for gap in gaps for window in _fill_span(judge, shot, gap, min_frames, tiling, brief)]
        tiling.windows += sorted(full_windows + short_windows, key=lambda window: window.start)
    return tiling


def _get_clip_durations(judge: WindowJudge, shot: Span) -> _ClipDurations:
    """Return the window lengths that fit into ``shot``, each with the duration of its exported clip.

    Window lengths include a safety margin, so a shot can be too short for a window and still hold its clip. In that case
    the length of the whole shot is added as an option.
    """
    config = judge.config
    shot_length = shot[1] - shot[0]
    durations = {
        length: seconds for length, seconds in map_window_frames_to_seconds(config).items() if length <= shot_length
    }
    shot_clip_s = compute_export_duration_s(
        shot_length, judge.tracked_face.sampling.span_s(*shot, judge.statistics["source_fps"]), config
    )
    return durations | {shot_length: shot_clip_s} if shot_clip_s > max(durations.values(), default=0.0) else durations


def _make_short_export_rejection(judge: WindowJudge, shot: Span, rule: str, statistic: str) -> FrameRejection:
    """Create the rejection of a shot that has enough frames for a window, but is shorter than the shortest clip."""
    export = judge.config.export
    span_s = judge.tracked_face.sampling.span_s(*shot, judge.statistics["source_fps"])
    return FrameRejection(Rejected(rule, span_s, (export.frames[0] - 1) / export.fps), {statistic: span_s})


def _fill_span(
    judge: WindowJudge,
    shot: Span,
    span: Span,
    min_length: int,
    tiling: Tiling,
    brief: bool,
    durations: _ClipDurations | None = None,
) -> Iterator[Candidate]:
    """Yield accepted windows from left to right, and write the reasons for rejected frames to ``tiling.losses``.

    Args:
        judge: Evaluates the rules. Its ``on_taken`` callback is called for each accepted window.
        shot: The shot that contains ``span``.
        span: The frames to fill.
        min_length: The minimum window length, in frames.
        tiling: Its ``losses`` are updated in place. The caller adds the windows.
        brief: See :func:`tile_face_track`.
        durations: If given, only these window lengths are allowed.
    """
    start, stop = span
    full_length = judge.config.window.frames
    follows_fault = start > 0 and tiling.losses[start - 1] is not None and not judge.tracked_face.track.starts[start]

    while start + min_length <= stop:
        remaining = (start, stop)
        step = _STEP
        result = (
            _find_export_window(judge, shot, remaining, durations, brief)
            if durations
            else _find_longest_window(judge, shot, remaining, min_length, brief)
        )

        # The cheap rules passed, so run the measures. If they reject the window, a shorter one may still pass.
        if isinstance(result, Candidate):
            lengths = durations or range(min_length, full_length, _STEP)
            window_stop = result.stop
            result = _run_measures(judge, result)
            step = MEASURED_STEP
            if isinstance(result, FrameRejection) and (
                shorter := _shorten_window(judge, shot, (start, window_stop), lengths)
            ):
                tiling.losses[shorter.stop : window_stop] = [result] * (window_stop - shorter.stop)
                result = shorter

        if isinstance(result, FrameRejection):
            tiling.losses[start : start + min_length] = [result] * min_length
            if result.rule.rule == _OCCLUSION_RULE:
                step = min(step, max(_STEP, round(result.rule.value * judge.tracked_face.sampling.fps)))
            # Never step over the last position at which a window fits.
            start = min(start + step, stop - min_length) if start + min_length < stop else stop
            follows_fault = True
            continue

        # The window is accepted. Frames that would be left over at the end of the span can be spent on delaying it.
        num_windows, spare_frames = divmod(stop - start, result.stop - start if durations else min_length)
        if durations and len(durations) > 1 and stop - result.stop >= min_length:
            spare_frames = 0  # A shorter clip can use these frames.
        if num_windows >= _LONG_SHOT_WINDOWS:
            spare_frames = max(spare_frames, round(_LONG_SHOT_SHIFT_S * judge.tracked_face.sampling.fps))
        if durations or result.stop - start == full_length:
            result = _shift_to_pause(judge, shot, result, spare_frames)
        if follows_fault and result.start == start:
            result = _shift_past_fault(judge, shot, result, stop, durations)

        # Each failed attempt marked ``min_length`` frames as rejected, and some of those may lie in this window or
        # after it. This window has passed, so the fault lies before it, and those marks are cleared. They stay while
        # short windows fill the gaps between full-length ones.
        if durations or min_length == full_length:
            tiling.losses[start:stop] = [None] * (stop - start)
        judge.on_taken(result)
        yield result
        start = result.stop
        follows_fault = False


def _fill_with_takes(
    judge: WindowJudge, shot: Span, min_length: int, tiling: Tiling, brief: bool
) -> Iterator[Candidate]:
    """Yield the takes of a shot from left to right, and write the reasons for rejected frames to ``tiling.losses``.

    A take passes the rules both in sections (see :mod:`faceloom.curation.selection.takes`) and as a whole, with one crop.
    If other voices are limited, it also ends where the speaker changes.
    """
    losses = tiling.losses
    fps = judge.tracked_face.sampling.fps

    # These masks are filled in from the turns of each section that passes.
    is_own_voice = np.zeros(shot[1], bool)
    is_other_voice = np.zeros(shot[1], bool)

    def check_cheaply(section: Span) -> FrameRejection | None:
        result = _check_cheap_rules(judge, shot, section, brief)
        return result if isinstance(result, FrameRejection) else None

    def check_fully(section: Span) -> FrameRejection | None:
        result = _check_all_rules(judge, shot, section, brief)
        if isinstance(result, FrameRejection):
            return result
        if turns := judge.get_turns(result):
            is_own_voice[slice(*section)] = turns.make_mask(OWN_VOICE, section[1] - section[0], fps)
            is_other_voice[slice(*section)] = turns.make_mask(OTHER_VOICE, section[1] - section[0], fps)
        return None

    def list_long_turns(start: int, stop: int) -> list[Span]:
        max_other_s = judge.config.measures.get(SPEAKER_MEASURE, {}).get("max_listening_s")
        if max_other_s is None or is_other_voice[start:stop].sum() < _MIN_TURN_S * fps:
            return []
        spans = split_at_turns(
            is_own_voice[start:stop],
            is_other_voice[start:stop],
            max_other=max_other_s * fps,
            max_own=MAX_LISTENER_SPEECH_S * fps,
            max_length=judge.config.window.frames,
        )
        return [(start + first, start + end) for first, end in spans if end - first >= min_length]

    def check_voices(start: int, stop: int) -> FrameRejection | None:
        is_own = is_own_voice[start:stop]
        is_other = is_other_voice[start:stop]
        masks = {SPEAKING_COLUMN: is_own, LISTENING_COLUMN: is_other & ~is_own, OVERLAP_COLUMN: is_other & is_own}
        statistics = {column: float(mask.sum() / fps) for column, mask in masks.items()}
        rule = first_failure(statistics, judge.config)
        return None if rule is None else FrameRejection(rule, statistics)

    def find_long_runs(span: Span, step: int, check: Callable[[Span], FrameRejection | None]) -> Iterator[Span]:
        for start, stop in find_passing_runs(span, min(FRAMES, min_length), step, check, losses):
            if stop - start >= min_length:
                yield start, stop
            else:  # The fault that ended or preceded this run has made it too short.
                losses[start:stop] = [losses[stop if stop < span[1] else start - 1]] * (stop - start)

    # The measures are slow, so they see only the runs that the cheap rules leave long enough.
    for cheap_run in find_long_runs(shot, _STEP, check_cheaply):
        for run in find_long_runs(cheap_run, MEASURED_STEP, check_fully):
            start, stop = trim_run(run, shot, round(_TAKE_MARGIN_S * fps), min_length)
            losses[start:stop] = [None] * (stop - start)

            # If no turn is long enough for a take, the rules judge the whole run, and so give a reason for losing it.
            turns = list_long_turns(start, stop) or [(start, stop)]
            edges = [start, *chain(*turns), stop]
            for first, end in zip(edges[::2], edges[1::2], strict=True):
                # A short turn is lost to the other voice in it, or else to that which a take around it would have.
                around = max(start, first - min_length), min(stop, end + min_length)
                losses[first:end] = [check_voices(first, end) or check_voices(*around)] * (end - first)
            for turn in turns:
                yield from _split_into_takes(judge, shot, turn, min_length, tiling, brief)


def _split_into_takes(
    judge: WindowJudge, shot: Span, run: Span, min_length: int, tiling: Tiling, brief: bool
) -> Iterator[Candidate]:
    """Yield the takes of a run whose sections all pass, and write the reasons for rejected frames to ``tiling.losses``.

    A take is shortened if it fails as a whole, for example because the person moves too far for one crop.
    """
    start, stop = run
    while start + min_length <= stop:
        take_stop = start + choose_take_length(stop - start, min_length, judge.config.window.frames)
        result = _check_all_rules(judge, shot, (start, take_stop), brief)
        if isinstance(result, FrameRejection):
            tiling.losses[start:take_stop] = [result] * (take_stop - start)

            # Leave room for another take, if the run is long enough for two.
            last_stop = stop - min_length if stop - start >= 2 * min_length else stop
            lengths = range(min_length, last_stop - start + 1, MEASURED_STEP)
            if (shorter := _shorten_window(judge, shot, (start, take_stop), lengths)) is None:
                start += MEASURED_STEP
                continue
            result = shorter
        tiling.losses[start : result.stop] = [None] * (result.stop - start)
        judge.on_taken(result)
        yield result
        start = result.stop


def _check_all_rules(judge: WindowJudge, shot: Span, span: Span, brief: bool) -> Candidate | FrameRejection:
    """Build and measure the window for ``span``, and return it if it passes every rule. Otherwise return the rejection."""
    result = _check_cheap_rules(judge, shot, span, brief)
    return _run_measures(judge, result) if isinstance(result, Candidate) else result


def _find_longest_window(
    judge: WindowJudge, shot: Span, span: Span, min_length: int, brief: bool
) -> Candidate | FrameRejection:
    """Return the longest window at the start of ``span`` that passes the cheap rules.

    If the window of ``min_length`` frames fails, its rejection is returned and no longer window is tried.
    """
    start, stop = span
    shortest = _check_cheap_rules(judge, shot, (start, start + min_length), brief)
    stops = range(min(stop, start + judge.config.window.frames), start + min_length, -_STEP)
    return (
        shortest if isinstance(shortest, FrameRejection) else _find_first_passing(judge, shot, start, stops) or shortest
    )


def _find_export_window(
    judge: WindowJudge, shot: Span, span: Span, durations: _ClipDurations, brief: bool
) -> Candidate | FrameRejection:
    """Return the best window at the start of ``span`` that has an export length and passes the cheap rules.

    This is normally the longest one, but a shorter window wins if it leaves room for a second clip and the two cover
    more footage. If both the longest and the shortest length fail, the lengths between them are not tried.
    """
    start, stop = span
    *longer_stops, shortest_stop = sorted(
        (start + length for length in durations if start + length <= stop), reverse=True
    )
    window = _find_first_passing(judge, shot, start, longer_stops[:1])
    if window is None:
        shortest = _check_cheap_rules(judge, shot, (start, shortest_stop), brief)
        if isinstance(shortest, FrameRejection):
            return shortest
        window = _find_first_passing(judge, shot, start, longer_stops[1:]) or shortest
    if len(durations) == 1:
        return window

    # Find how far the usable footage extends beyond the window. If that remainder is too short for a clip of its own,
    # split the whole span into two shorter clips.
    min_length = shortest_stop - start
    for usable_stop in range(min(stop, window.stop + min_length), window.stop, -_STEP):
        if (first_length := _choose_split(durations, usable_stop - start, window.stop - start)) is None:
            break
        if _find_first_passing(judge, shot, usable_stop - min_length, [usable_stop]):
            return (
                window
                if usable_stop - min_length == window.stop
                else _find_first_passing(judge, shot, start, [start + first_length]) or window
            )
    return window


def _choose_split(durations: _ClipDurations, num_frames: int, single_length: int) -> int | None:
    """Choose the two window lengths that export the most footage from ``num_frames`` frames.

    Returns:
        The longer of the two lengths, or None if they are not clearly better than one window of ``single_length``.
    """
    pairs = [
        (round(durations[first] + durations[second], 3), first)
        for first in durations
        for second in durations
        if second <= first <= single_length and first + second <= num_frames
    ]
    total_s, first_length = max(pairs, default=(0.0, None))
    return first_length if total_s > durations[single_length] + _MIN_SPLIT_GAIN_S else None


def _find_first_passing(judge: WindowJudge, shot: Span, start: int, stops: Iterable[int]) -> Candidate | None:
    """Try the window ``(start, stop)`` for each of ``stops``, and return the first that passes the cheap rules."""
    results = (_check_cheap_rules(judge, shot, (start, stop), brief=True) for stop in stops)
    return next((result for result in results if isinstance(result, Candidate)), None)


def _shorten_window(judge: WindowJudge, shot: Span, rejected_span: Span, lengths: Iterable[int]) -> Candidate | None:
    """Return the longest prefix of a rejected window that passes all rules and has one of ``lengths``, or None.

    Every attempt runs the measures, so this is a binary search. It starts with the shortest length, and gives up at once
    if that fails.
    """
    start, stop = rejected_span
    untried = sorted(length for length in lengths if start + length < stop)
    best = None
    index = 0
    while untried:
        window = _find_first_passing(judge, shot, start, [start + untried[index]])
        if window and isinstance(result := _run_measures(judge, window), Candidate):
            best = result
            untried = untried[index + 1 :]
        else:
            untried = untried[:index]
        index = len(untried) // 2
    return best


def _run_measures(judge: WindowJudge, window: Candidate) -> Candidate | FrameRejection:
    """Run the measures on ``window``, and return it with their statistics added, or the rejection if a rule fails.

    Its crop may also be moved away from an overlay.
    """
    window = judge.measure_and_reframe(window)
    failed_rule = judge.find_failed_rule(window)
    return window if failed_rule is None else _make_window_rejection(judge, failed_rule, window)


def _check_cheap_rules(judge: WindowJudge, shot: Span, span: Span, brief: bool) -> Candidate | FrameRejection:
    """Build the window for ``span``, and return it if it passes the cheap rules. Otherwise return the rejection.

    With ``brief``, the rejection may hold only the failed rule.
    """
    tracked_face = judge.tracked_face
    config = judge.config
    # The face must be found in enough frames, and a second person may be in view only briefly.
    if not is_tracked_well(tracked_face.track.record.found[slice(*span)], config.character):
        return FrameRejection(Rejected("no_window", 0.0, 1.0), {"windows": 0.0})
    if not is_alone_in_window(tracked_face, span, config):
        return FrameRejection(
            *reject_too_short(
                "second_face_in_shot", "single_run_s", 0, tracked_face.sampling.fps, config.window.min_frames
            )
        )

    # A trial computes statistics lazily, so a brief check can stop at the first rule that fails.
    trial = WindowTrial(tracked_face, shot, span, config)
    if brief and (failed_rule := trial.find_failed_rule(judge.statistics)):
        return FrameRejection(failed_rule, {})
    window = build_candidate(tracked_face, trial, config)
    failed_rule = judge.find_failed_rule(window)
    return window if failed_rule is None else _make_window_rejection(judge, failed_rule, window)


def _make_window_rejection(judge: WindowJudge, rule: Rejected, window: Candidate) -> FrameRejection:
    """Create the rejection of a window that failed ``rule``."""
    # Hundreds of windows may fail. To save memory, they share the track's landmarks instead of keeping their own copies.
    shared_landmarks = judge.tracked_face.track.record.frames(slice(window.start, window.stop))
    return FrameRejection(rule, window.statistics, replace(window, record=shared_landmarks))


def count_split_words(starts_s: np.ndarray, seconds: float, word_spans_s: np.ndarray) -> np.ndarray:
    """Return how many of a clip's two ends (0, 1 or 2) fall inside a word, for each possible start time.

    Args:
        starts_s: The start times to try, ``[K]``.
        seconds: The duration of the clip.
        word_spans_s: The start and end time of each word, ``[N, 2]``.
    """
    clip_ends_s = np.stack([starts_s, starts_s + seconds])[..., None]
    return np.asarray(
        ((word_spans_s[:, 0] < clip_ends_s) & (clip_ends_s < word_spans_s[:, 1])).any(axis=-1).sum(axis=0)
    )


def _shift_to_pause(judge: WindowJudge, shot: Span, window: Candidate, max_shift: int) -> Candidate:
    """Delay ``window`` by up to ``max_shift`` frames, so that its exported clip splits as few words as possible.

    The delay is at most :data:`_MAX_PAUSE_SHIFT_S`. The window is returned unchanged if ``export.seconds`` is 0, if the
    word timings are unknown, or if the delayed window fails a rule.
    """
    sampling = judge.tracked_face.sampling
    max_shift = min(max_shift, round(_MAX_PAUSE_SHIFT_S * sampling.fps), shot[1] - window.stop)
    if not (judge.config.export.seconds and max_shift) or (word_times := judge.get_word_spans(window)) is None:
        return window
    start_times_s = sampling.times_s[window.start : window.start + max_shift + 1]
    shift = int(count_split_words(start_times_s, judge.export_duration_s(window), word_times).argmin())
    shifted = (
        _check_cheap_rules(judge, shot, (window.start + shift, window.stop + shift), brief=True) if shift else None
    )
    return (judge.accept_if_passing(shifted) if isinstance(shifted, Candidate) else None) or window


def _shift_past_fault(
    judge: WindowJudge, shot: Span, window: Candidate, stop: int, durations: _ClipDurations | None
) -> Candidate:
    """Delay a window that directly follows rejected frames, using frames before ``stop`` that no other window needs.

    The rules tolerate a few bad frames, so the first window that passes after a fault usually still shows the end of it.
    The window is returned unchanged if there are no frames to spare, or if the delayed window fails a rule.
    """
    length = window.stop - window.start
    min_length = min(durations) if durations else judge.config.window.min_frames

    def passes(start: int, num_frames: int) -> bool:
        return start + num_frames <= stop and _find_first_passing(judge, shot, start, [start + num_frames]) is not None

    # A short sample is padded anyway, so it can simply drop its first frames. An exported clip must keep its length.
    if not durations and length < judge.config.window.frames:
        shifted = _find_first_passing(
            judge, shot, window.start + _STEP, [window.stop] if length - _STEP >= min_length else []
        )
        return (shifted and judge.accept_if_passing(shifted)) or window

    # Delaying this window also delays the run of equally long windows after it, so find where that run ends.
    run_stop = window.stop
    while passes(run_stop, length):
        run_stop += length
    if passes(run_stop, min_length) or (run_stop > window.stop and len(durations or ()) > 1):
        # Shorter windows can use the frames after the run, so at most one step can be spared.
        shifts = [_STEP] if not durations and passes(run_stop + _STEP, min_length) else []
    else:
        # List the shifts, largest first, after which the last window of the run still passes.
        max_shift = round(
            (_MAX_FAULT_SHIFT_S if run_stop == window.stop else _MAX_FAULT_SHIFT_IN_RUN_S)
            * judge.tracked_face.sampling.fps
        )
        shifts = [
            shift
            for shift in range(min(max_shift, stop - run_stop), 0, -_STEP)
            if passes(run_stop - length + shift, length)
        ]

    # Discard shifts that would split more words than the window does now.
    if shifts and judge.config.export.seconds and (word_times := judge.get_word_spans(window)) is not None:
        num_split_words = count_split_words(
            judge.tracked_face.sampling.times_s[window.start :][: shifts[0] + 1],
            judge.export_duration_s(window),
            word_times,
        )
        shifts = [shift for shift in shifts if num_split_words[shift] <= num_split_words[0]]
    shifted = _find_first_passing(judge, shot, window.start + shifts[0], [window.stop + shifts[0]]) if shifts else None
    return (shifted and judge.accept_if_passing(shifted)) or window
