"""Select all usable footage of a clip, and record why the rest was not used.

Terms:

- A *lane* is one face tracked through one shot. A time span without any face also gets a lane, which has no number.
- A *window* is a range of a lane's analysed frames that can become a sample. *Tiling* fills a lane with windows that do
  not overlap.
- A *stretch* is a time span of one lane with one outcome: kept, rejected or unused.
- A *measure* is a plug-in that scores windows, and a *signature* is a fingerprint for finding duplicate footage.
- A *clip* is a row of the *manifest*, the list of inputs: a source video, a time span, and optionally a ``box`` that
  singles out one face. Its id is computed from these, so each further sample needs a span or a box of its own.
- A *loss* is the reason why one frame was rejected, and a *cut* is a window that a reviewer has chosen by hand.
- A measure's result is *guessed* when selection is repeated from the stored analysis, without the footage, and the
  result is not stored.
"""

import itertools
from collections import Counter
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, replace

from faceloom.curation.accounting.stretches import LEFTOVER_REASON, LIMIT_REASON, Stretch
from faceloom.curation.analysis.face_tracks import AnalysedLane
from faceloom.curation.analysis.shot_analysis import ShotAnalysis
from faceloom.curation.character.likeness import signature
from faceloom.curation.config import CurationConfig
from faceloom.curation.manifest.clips import Clip
from faceloom.curation.measure.view import Shot
from faceloom.curation.selection.candidates import Candidate
from faceloom.curation.selection.measures import UnmeasuredSpan
from faceloom.curation.selection.selection import ChosenWindow, WindowSelection, narrow_clip_to_window
from faceloom.curation.selection.tiles import FrameRejection, Tiling, tile_lane
from faceloom.curation.selection.window_judge import WindowJudge
from faceloom.shards.side_tables.signatures import Signature

_TIME_TOLERANCE_S = 1e-3
"""Two times that differ by less than this count as equal."""


@dataclass(frozen=True, eq=False)
class TiledLane:
    """A lane with its accepted windows, and the reasons why its other frames were rejected.

    Attributes:
        signature: The lane's fingerprint. It is only computed for a lane that has windows.
        unseen: The time spans for which a measure's result was only guessed, because the footage was not available.
    """

    lane: AnalysedLane
    tiling: Tiling
    signature: Signature | None = None
    unseen: Sequence[UnmeasuredSpan] = ()
    cuts: Sequence[Candidate] = ()
    """The windows that reviewers have cut by hand."""
    displaced: frozenset[int] = frozenset()
    """The start frames of the windows in ``tiling`` that had to make way for a reviewer's cut."""


def tile_shot(
    shot: ShotAnalysis, create_judge: Callable[[AnalysedLane, Iterable[Shot]], WindowJudge], brief: bool = False
) -> Iterator[TiledLane]:
    """Fill each lane of a shot with windows, and yield the results.

    A lane whose analysis a rule has already ended gets no windows, and all its frames are rejected.

    Args:
        create_judge: Creates the judge of a lane, from the lane and the other people in the frame.
        brief: Skip the signatures and some statistics of rejected frames. This is faster, and gives the same windows
            and stretches.
    """
    for lane in shot.lanes:
        # If a rule has already ended the lane's analysis, all its frames are rejected. ``faults`` has a reason for each
        # frame if the lane was predicted to fail before tracking. Otherwise all frames get the rule ``ended``, with its
        # statistics ``cause``.
        if lane.ended is not None:
            losses: list[FrameRejection | None] = [FrameRejection(*failure) for failure in lane.faults]
            yield TiledLane(
                lane, Tiling(losses or [FrameRejection(lane.ended, lane.cause)] * len(lane.sampling.indices))
            )
            continue

        judge = create_judge(lane, shot.list_others(lane))
        with judge.clock.step("motion"):
            tiling = tile_lane(judge, brief)
            tiling.windows = [judge.attach_longer_window(window) for window in tiling.windows]
        track = judge.clip.track
        lane_signature = None
        if tiling.windows and not brief:
            lane_signature = signature(track.hashes, track.record, lane.sampling.times_s, track.embeddings)
        yield TiledLane(lane, tiling, lane_signature, judge.unmeasured_spans)


def select_every_second(clip: Clip, lanes: Sequence[TiledLane], config: CurationConfig) -> WindowSelection:
    """Combine the tiled lanes of a clip into its selection: the windows that become samples, and the stretches.

    The first sample keeps the clip's own id. If there is no sample, the clip is rejected by the rule that
    :func:`_find_main_rejection` picks. If a clip without a box shows several people, its samples get its ``person_id`` as
    ``may_show`` instead, unless that is already set.

    Args:
        lanes: All lanes of the clip, in chronological order.
    """
    unmeasured_spans = [span for tiled in lanes for span in tiled.unseen]
    selected = _select_within_limits(lanes, config)
    if not selected:
        lane, loss = _find_main_rejection(lanes)
        statistics = {**lane.statistics, **loss.statistics}
        return WindowSelection(
            statistics, loss.rule, lane, loss.window, stretches=_build_stretches(lanes, {}), unseen=unmeasured_spans
        )

    # If the clip shows several people, the person whom the manifest names need not be the one in a given sample.
    # ``is_person`` is False for lanes without a real person, such as those of posters and mirror images.
    has_several_people = sum(tiled.lane.is_person for tiled in lanes) > 1 and clip.box is None
    if has_several_people and clip.person_id is not None and clip.may_show is None:
        clip = replace(clip, person_id=None, may_show=clip.person_id)

    chosen: list[ChosenWindow] = []
    track_ids: dict[AnalysedLane, str] = {}
    for tiled, window in selected:
        lane = tiled.lane
        sample_clip = _make_sample_clip(clip, lane, window) if chosen else clip
        full_window = replace(window, statistics={**lane.statistics, **window.statistics})
        track_id = track_ids.setdefault(lane, sample_clip.clip_id)
        chosen.append(
            ChosenWindow(
                sample_clip, lane, full_window, tiled.signature, track_id, _find_guessed_measures(tiled, window)
            )
        )

    stretches = _build_stretches(lanes, {(sample.lane, sample.window.start): sample.clip.clip_id for sample in chosen})

    # The clip's own result row is that of its first sample, and has no failed rule.
    first = chosen[0]
    return WindowSelection(
        first.window.statistics,
        None,
        first.lane,
        first.window,
        chosen,
        stretches,
        has_several_people,
        unseen=unmeasured_spans,
    )


def _make_sample_clip(clip: Clip, lane: AnalysedLane, window: Candidate) -> Clip:
    """Return the clip of a further sample: the original, narrowed to the window's time span and, if needed, to its face."""
    # People are numbered from 0 within a shot, so a number above 0 also shows that there are several.
    if clip.box is None and (lane.number or lane.statistics["people"] > 1):
        clip = replace(clip, box=lane.face)  # The windows of two people may have the same time span.
    return narrow_clip_to_window(clip, window, lane.sampling, lane.part.probed.pts_s[0])


def _find_guessed_measures(tiled: TiledLane, window: Candidate) -> frozenset[str]:
    """Return the names of the measures whose result was only guessed for a time span that contains the window."""
    first_s, last_s = tiled.lane.sampling.times_s[[window.start, window.stop - 1]]
    return frozenset(
        span.measure for span in tiled.unseen if span.t0_s - _TIME_TOLERANCE_S < first_s and last_s < span.t1_s
    )


def _select_within_limits(lanes: Sequence[TiledLane], config: CurationConfig) -> list[tuple[TiledLane, Candidate]]:
    """Return the windows that become samples, each with its lane, in chronological order.

    If ``window.most`` or ``window.per_minute`` limits their number, the windows with the most motion are chosen.
    Reviewers' cuts are added regardless of these limits, and the windows that they displace are then left out.
    """
    passing = [(tiled, window) for tiled in lanes for window in tiled.tiling.windows]
    counts_by_minute: Counter[int] = Counter()
    selected: list[tuple[TiledLane, Candidate]] = []
    for tiled, window in sorted(passing, key=lambda pair: -pair[1].statistics["motion_score"]):
        minute = int((tiled.lane.frame_time_s(window.start) - lanes[0].lane.frame_time_s(0)) // 60)
        if len(selected) < config.window.most and counts_by_minute[minute] < (config.window.per_minute or len(passing)):
            counts_by_minute[minute] += 1
            selected.append((tiled, window))

    selected = [(tiled, window) for tiled, window in selected if window.start not in tiled.displaced]
    selected += [(tiled, window) for tiled in lanes for window in tiled.cuts]
    return sorted(selected, key=lambda pair: (pair[0].lane.frame_time_s(pair[1].start), pair[0].lane.number))


def _find_main_rejection(lanes: Sequence[TiledLane]) -> tuple[AnalysedLane, FrameRejection]:
    """Return the rejection that best explains why a clip has no samples, together with its lane.

    Only rejections of a complete window are considered if there are any. Failing that, those in lanes with a face are,
    and otherwise all. Among them, this finds the rule that rejected the most frames, and returns its narrowest miss.
    """
    losses = [(tiled.lane, loss) for tiled in lanes for loss in tiled.tiling.losses if loss is not None]
    losses = [pair for pair in losses if pair[1].window] or [pair for pair in losses if pair[0].face] or losses
    ((rule, _),) = Counter(loss.rule.rule for _, loss in losses).most_common(1)
    rule_losses = [pair for pair in losses if pair[1].rule.rule == rule]
    return min(rule_losses, key=lambda pair: abs(pair[1].rule.value - pair[1].rule.threshold))


def _build_stretches(lanes: Sequence[TiledLane], samples: Mapping[tuple[AnalysedLane, int], str]) -> list[Stretch]:
    """Return the stretches of all lanes, by grouping consecutive frames that have the same outcome.

    Consecutive stretches that have no face and the same rule are merged, even across lanes.

    Args:
        samples: The clip id of each chosen window, keyed by its lane and its first frame.
    """
    stretches: list[Stretch] = []
    for tiled in lanes:
        for stretch in _iter_lane_stretches(tiled, samples):
            # Merge consecutive stretches that have no face and the same rule, because a dissolve is many shots of one
            # frame.
            if stretches and stretch.lane is None and (stretches[-1].lane, stretches[-1].rule) == (None, stretch.rule):
                stretches[-1] = replace(stretch, t0_s=stretches[-1].t0_s)
            else:
                stretches.append(stretch)
    return stretches


def _iter_lane_stretches(tiled: TiledLane, samples: Mapping[tuple[AnalysedLane, int], str]) -> Iterator[Stretch]:
    """Yield a stretch for each run of a lane's frames that have the same sample, failed rule or reason to be unused.

    A rejected stretch reports the value of its middle frame.

    Args:
        samples: The clip id of each chosen window, keyed by its lane and its first frame.
    """
    lane = tiled.lane
    run_start = 0

    # Group rejections by the name of their rule, whatever its value. Group all other causes by identity, so that
    # adjacent windows stay separate.
    for _, run in itertools.groupby(
        _list_frame_causes(tiled, samples),
        lambda frame_cause: frame_cause.rule.rule if isinstance(frame_cause, FrameRejection) else id(frame_cause),
    ):
        run_causes = list(run)
        cause = run_causes[len(run_causes) // 2]
        t0_s = lane.frame_time_s(run_start)
        t1_s = lane.frame_time_s(run_start + len(run_causes))
        run_start += len(run_causes)
        if isinstance(cause, Candidate):
            yield Stretch(lane.number, t0_s, t1_s, "kept", sample=samples[lane, cause.start], face=lane.face)
        elif isinstance(cause, FrameRejection):
            yield Stretch(lane.number, t0_s, t1_s, "rejected", **vars(cause.rule), face=lane.face)
        else:
            yield Stretch(lane.number, t0_s, t1_s, "unused", cause or LEFTOVER_REASON, face=lane.face)


def _list_frame_causes(
    tiled: TiledLane, samples: Mapping[tuple[AnalysedLane, int], str]
) -> list[Candidate | FrameRejection | str | None]:
    """Return the cause of each frame's outcome in a lane.

    Args:
        samples: The clip id of each chosen window, keyed by its lane and its first frame.

    Returns:
        For each frame, its sample's window, its rejection, the reason why it is unused, or None if it is left over.
    """
    causes: list[Candidate | FrameRejection | str | None] = list(tiled.tiling.losses)
    for window in tiled.tiling.windows:
        window_cause = window if (tiled.lane, window.start) in samples else LIMIT_REASON
        num_frames = window.stop - window.start
        causes[window.start : window.stop] = [None if window.start in tiled.displaced else window_cause] * num_frames

    # Frames that a reviewer's cut shares with a neighbouring sample stay with that neighbour.
    for cut in tiled.cuts:
        cut_frames = slice(cut.start, cut.stop)
        causes[cut_frames] = [
            frame_cause if isinstance(frame_cause, Candidate) else cut for frame_cause in causes[cut_frames]
        ]
    return causes
