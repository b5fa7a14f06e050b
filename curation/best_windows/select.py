"""Select the few windows of a clip that pass every rule and have the most motion, as ``curate`` does by default.

A *window* is a range of frames that can become a training sample, and a *lane* holds the tracked face from which
windows are taken. *Measures* are the expensive plug-ins that score a window, and a *judge* runs them. A *part* is a run
of a clip's frames with one frame size and no damage.
"""

from collections.abc import Callable, Iterator, Sequence
from dataclasses import replace

from faceloom.curation.analysis.followed import track_statistics
from faceloom.curation.analysis.lanes import AnalysedLane, ShotAnalysis
from faceloom.curation.best_windows.windows import (
    best_measured,
    best_windows,
    candidates_between_extremes,
    passing_windows,
)
from faceloom.curation.character.likeness import signature
from faceloom.curation.clock import StepClock
from faceloom.curation.config import CurationConfig
from faceloom.curation.manifest.clips import Clip
from faceloom.curation.measure.view import Shot
from faceloom.curation.rules.table import first_failure
from faceloom.curation.selection.candidates import candidates
from faceloom.curation.selection.judging import WindowJudge
from faceloom.curation.selection.pauses import shift_windows_to_pauses
from faceloom.curation.selection.selection import ChosenWindow, WindowSelection, narrow_clip_to_window


def select_best(
    clip: Clip,
    analysis: ShotAnalysis,
    create_judge: Callable[[AnalysedLane, Sequence[Shot]], WindowJudge],
    config: CurationConfig,
    clock: StepClock,
    all_statistics: bool = False,
) -> Iterator[WindowSelection]:
    """Select the best windows in the only lane of ``analysis``, and yield the selection again after each step.

    An error therefore loses only the step in which it occurs. The last selection is the final one.

    Args:
        create_judge: Creates the judge for a lane, given the other people in the image.
        all_statistics: Run the measures on a window even if none passes the other rules.
    """
    # `followed` is the tracked face, or None if the analysis stopped before tracking. `ended` is the rule that the lane
    # failed, if any. `leap_marks` records the jumps between frames, and is only passed on for `faceloom what-if`.
    (lane,) = analysis.lanes
    followed = lane.followed
    leap_marks = None if followed is None else followed.track.leap_marks
    selection = WindowSelection(lane.statistics, lane.ended, lane, leap_marks=leap_marks)
    yield selection
    if followed is None:
        return

    # Rank the windows by the cheap rules, which need no measure. `best_windows` returns only passing windows or, if
    # there is none, one failing window, so it is enough to test the first. In that case, try windows that avoid the
    # extreme frames, such as those with a covered face or a head that is turned too far.
    with clock.step("motion"):
        all_windows = candidates(followed, config)
        statistics = {**lane.statistics, **track_statistics(followed, len(all_windows), config)}
        windows = best_windows(all_windows, statistics, config)
        if config.window.avoid_extremes and windows and not passing_windows(windows[:1], statistics, config):
            calmer_windows = passing_windows(candidates_between_extremes(followed, config), statistics, config)
            if calmer_windows:
                all_windows = calmer_windows
                windows = best_windows(calmer_windows, statistics, config)
    yield replace(selection, statistics=statistics)

    # Run the measures, and move the windows to pauses in the speech if they are going to be exported.
    judge = create_judge(replace(lane, statistics=statistics), analysis.list_others(lane))
    if windows and (all_statistics or passing_windows(windows[:1], statistics, config)):
        measured_windows = best_measured(all_windows, statistics, config, judge.run_measures)
        if config.export.seconds and judge.find_failed_rule(measured_windows[0]) is None:
            measured_windows = shift_windows_to_pauses(
                measured_windows,
                followed,
                config,
                judge.get_word_spans,
                judge.accept_if_passing,
                judge.export_duration_s,
            )
        # The annotations are the measures' results other than numbers, such as the boxes of text in the image.
        windows = [judge.attach_annotations(window) for window in measured_windows]

    # The clip as a whole is judged by its own statistics together with those of its best window.
    if windows:
        statistics = statistics | windows[0].statistics
    rejected = first_failure(statistics, config)
    selection = replace(selection, statistics=statistics, rejected=rejected, window=next(iter(windows), None))
    yield selection

    # The signature is the fingerprint by which copies of the footage are found. If `window.longer_s` asks for it, each
    # window also gets a longer one around it that passes the rules.
    if rejected is None:
        track = followed.track
        clip_signature = signature(track.hashes, track.record, lane.sampling.times_s, track.embeddings)
        final_windows = [
            replace(window, statistics=statistics | window.statistics)
            for window in map(judge.attach_longer_window, windows)
        ]
        yield replace(
            selection,
            chosen=assign_window_clips(
                clip, [ChosenWindow(clip, lane, window, clip_signature) for window in final_windows]
            ),
        )


def select_best_across_segments(
    clip: Clip, parts: Sequence[WindowSelection], config: CurationConfig
) -> WindowSelection:
    """Merge the selections of a clip's parts, and keep the ``window.most`` windows with the most motion.

    If no part has a chosen window, return the first part's selection.
    """
    windows_with_parts = [(chosen_window, part) for part in parts for chosen_window in part.chosen]
    best_pairs = sorted(windows_with_parts, key=lambda pair: -pair[0].window.statistics["motion_score"])[
        : config.window.most
    ]
    if not best_pairs:
        return parts[0]
    top_window, top_part = best_pairs[0]
    assert top_part.window is not None
    # The clip's own result row takes the statistics of the part with the best window. The rows of the further windows
    # start from these, and override them with their own.
    main_window = replace(
        top_window.window,
        statistics=dict(top_part.statistics),
        text_boxes=top_part.window.text_boxes,
        texts=top_part.window.texts,
    )
    windows = [
        main_window,
        *(
            replace(chosen_window.window, statistics=main_window.statistics | chosen_window.window.statistics)
            for chosen_window, _ in best_pairs[1:]
        ),
    ]

    # All windows get the signature, which serves to find copies of the footage, of the part with the best window.
    chosen = [
        replace(chosen_window, window=window, signature=top_window.signature)
        for (chosen_window, _), window in zip(best_pairs, windows, strict=True)
    ]
    return replace(top_part, chosen=assign_window_clips(clip, chosen))


def assign_window_clips(clip: Clip, chosen: Sequence[ChosenWindow]) -> list[ChosenWindow]:
    """Return the chosen windows, each with the clip under which it is recorded.

    The first window is recorded as ``clip`` itself, and each other as a copy that is narrowed to the window's time span.
    """
    # The last argument is the timestamp of the source's first frame, from which a clip's times are counted.
    narrowed_clips = (
        narrow_clip_to_window(
            clip, chosen_window.window, chosen_window.lane.sampling, chosen_window.lane.part.probed.pts_s[0]
        )
        for chosen_window in chosen[1:]
    )
    return [
        replace(chosen_window, clip=window_clip)
        for chosen_window, window_clip in zip(chosen, [clip, *narrowed_clips], strict=True)
    ]
