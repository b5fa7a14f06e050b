"""Select all usable footage of a video, and record why the rest was not used.

*Tiling* fills a face track with windows that do not overlap, and a *loss* is the reason why one frame was rejected. A
time span without any face also gets a face track, which has no number.

The id of a :class:`Clip` is computed from its source, its time span, and the optional ``box`` that singles out one
face. So each further sample of a video needs a span or a box of its own.
"""

import itertools
from collections import Counter
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, replace

import numpy as np

from faceloom.curation.accounting.stretches import LEFTOVER_REASON, LIMIT_REASON, Stretch
from faceloom.curation.analysis.face_tracks import AnalysedFaceTrack
from faceloom.curation.analysis.shot_analysis import ShotAnalysis
from faceloom.curation.character.likeness import signature
from faceloom.curation.config import CurationConfig
from faceloom.curation.manifest.clips import Clip
from faceloom.curation.measure.view import Shot
from faceloom.curation.selection.candidates import Candidate
from faceloom.curation.selection.measures import UnmeasuredSpan
from faceloom.curation.selection.selection import ChosenWindow, WindowSelection, narrow_clip_to_window
from faceloom.curation.selection.tiles import FrameRejection, Tiling, tile_face_track
from faceloom.curation.selection.window_judge import WindowJudge
from faceloom.shards.side_tables.signatures import MIN_SHARED_LOOKS, Signature, SignedFaceTrack

_TIME_TOLERANCE_S = 1e-3
"""Two times that differ by less than this count as equal."""


@dataclass(frozen=True, eq=False)
class TiledFaceTrack:
    """A face track with its accepted windows, and the reasons why its other frames were rejected.

    Attributes:
        signature: The face track's fingerprint. It is None if the face was not tracked.
        unmeasured_spans: The time spans for which a measure's result was only guessed, because the footage was not available.
    """

    face_track: AnalysedFaceTrack
    tiling: Tiling
    signature: Signature | None = None
    unmeasured_spans: Sequence[UnmeasuredSpan] = ()
    trims: Sequence[Candidate] = ()
    """The windows that reviewers have trimmed by hand."""
    displaced: frozenset[int] = frozenset()
    """The start frames of the windows in ``tiling`` that had to make way for a reviewer's trim."""


def tile_shot(
    shot: ShotAnalysis, create_judge: Callable[[AnalysedFaceTrack, Iterable[Shot]], WindowJudge], brief: bool = False
) -> Iterator[TiledFaceTrack]:
    """Fill each face track of a shot with windows, and yield the results.

    A face track whose analysis a rule has already ended gets no windows, and all its frames are rejected.

    Args:
        create_judge: Creates the judge of a face track, given that track and the other people in the frame.
        brief: Skip the signatures and some statistics of rejected frames. This is faster, and gives the same windows
            and stretches.
    """
    for face_track in shot.face_tracks:
        # If a rule has already ended the face track's analysis, all its frames are rejected. ``faults`` has a reason
        # for each frame if the face track was predicted to fail before tracking. Otherwise all frames get the track's
        # ``rejection``, with its statistics ``cause``.
        if face_track.rejection is not None:
            losses: list[FrameRejection | None] = [FrameRejection(*failure) for failure in face_track.faults]
            yield TiledFaceTrack(
                face_track,
                Tiling(
                    losses
                    or [FrameRejection(face_track.rejection, face_track.cause)] * len(face_track.sampling.indices)
                ),
                None if brief else compute_signature(face_track),
            )
            continue

        judge = create_judge(face_track, shot.list_others(face_track))
        with judge.clock.step("motion"):
            tiling = tile_face_track(judge, brief)
            tiling.windows = [judge.attach_longer_window(window) for window in tiling.windows]
        yield TiledFaceTrack(
            face_track, tiling, None if brief else compute_signature(face_track), judge.unmeasured_spans
        )


def compute_signature(face_track: AnalysedFaceTrack) -> Signature | None:
    """Return a face track's signature, or None if it was not tracked. Tracking has hashed the face, so no frame is read."""
    if face_track.followed is None:
        return None
    track = face_track.followed.track
    return signature(track.hashes, track.record, face_track.sampling.times_s, track.embeddings)


def select_every_second(clip: Clip, face_tracks: Sequence[TiledFaceTrack], config: CurationConfig) -> WindowSelection:
    """Combine the tiled face tracks of a video into its selection: the windows that become samples, and the stretches.

    The first sample keeps the video's own id. If there is no sample, the video is rejected by the rule that
    :func:`_find_main_rejection` picks. If a video without a box shows several people, its ``person_id`` may not apply
    to each sample. The samples then get no ``person_id``, and have that id in ``may_show`` instead. This is skipped if
    the video already has a ``may_show``.

    Args:
        face_tracks: All face tracks of the video, in chronological order.
    """
    unmeasured_spans = [span for tiled in face_tracks for span in tiled.unmeasured_spans]
    selected = _select_within_limits(face_tracks, config)
    if not selected:
        face_track, loss = _find_main_rejection(face_tracks)
        statistics = {**face_track.statistics, **loss.statistics}
        return WindowSelection(
            statistics,
            loss.rule,
            face_track,
            loss.window,
            stretches=_build_stretches(face_tracks, {}),
            unmeasured_spans=unmeasured_spans,
            signed_tracks=_list_signed_tracks(face_tracks, {}),
        )

    # If the video shows several people, the person whom the manifest names need not be the one in a given sample.
    # ``is_person`` is False for face tracks without a real person, such as those of posters and mirror images.
    has_several_people = sum(tiled.face_track.is_person for tiled in face_tracks) > 1 and clip.box is None
    if has_several_people and clip.person_id is not None and clip.may_show is None:
        clip = replace(clip, person_id=None, may_show=clip.person_id)

    chosen: list[ChosenWindow] = []
    track_ids: dict[AnalysedFaceTrack, str] = {}
    for tiled, window in selected:
        face_track = tiled.face_track
        sample_clip = _make_sample_clip(clip, face_track, window) if chosen else clip
        full_window = replace(window, statistics={**face_track.statistics, **window.statistics})
        track_id = track_ids.setdefault(face_track, sample_clip.clip_id)
        chosen.append(
            ChosenWindow(
                sample_clip, face_track, full_window, tiled.signature, track_id, _find_guessed_measures(tiled, window)
            )
        )

    stretches = _build_stretches(
        face_tracks, {(sample.face_track, sample.window.start): sample.clip.clip_id for sample in chosen}
    )

    # The video's own ledger row is that of its first sample, and has no failed rule.
    first = chosen[0]
    return WindowSelection(
        first.window.statistics,
        None,
        first.face_track,
        first.window,
        chosen,
        stretches,
        has_several_people,
        unmeasured_spans=unmeasured_spans,
        signed_tracks=_list_signed_tracks(face_tracks, track_ids),
    )


def _list_signed_tracks(
    face_tracks: Sequence[TiledFaceTrack], track_ids: Mapping[AnalysedFaceTrack, str]
) -> list[SignedFaceTrack]:
    """Return the signature and place of each face track that is long enough to be recognised in a copy.

    Args:
        track_ids: The id of the first chosen window of each face track that has one.
    """
    signed = [(tiled.face_track, tiled.signature) for tiled in face_tracks if tiled.signature is not None]
    return [
        SignedFaceTrack(
            track_signature,
            face_track.number or 0,
            face_track.frame_time_s(0),
            face_track.frame_time_s(len(face_track.sampling.indices)),
            face_track.face,
            track_ids.get(face_track),
        )
        for face_track, track_signature in signed
        if np.count_nonzero(track_signature.faces) >= MIN_SHARED_LOOKS
    ]


def _make_sample_clip(clip: Clip, face_track: AnalysedFaceTrack, window: Candidate) -> Clip:
    """Return the entry of a further sample: the original, narrowed to the window's time span and, if needed, its face."""
    # People are numbered from 0 within a shot, so a number above 0 also shows that there are several.
    if clip.box is None and (face_track.number or face_track.statistics["people"] > 1):
        clip = replace(clip, box=face_track.face)  # The windows of two people may have the same time span.
    return narrow_clip_to_window(clip, window, face_track.sampling, face_track.segment.probed.pts_s[0])


def _find_guessed_measures(tiled: TiledFaceTrack, window: Candidate) -> frozenset[str]:
    """Return the names of the measures whose result was only guessed for a time span that contains the window."""
    first_s, last_s = tiled.face_track.sampling.times_s[[window.start, window.stop - 1]]
    return frozenset(
        span.measure
        for span in tiled.unmeasured_spans
        if span.t0_s - _TIME_TOLERANCE_S < first_s and last_s < span.t1_s
    )


def _select_within_limits(
    face_tracks: Sequence[TiledFaceTrack], config: CurationConfig
) -> list[tuple[TiledFaceTrack, Candidate]]:
    """Return the windows that become samples, each with its face track, in chronological order.

    If ``window.most`` or ``window.per_minute`` limits their number, the windows with the most motion are chosen.
    Reviewers' trims are added regardless of these limits, and the windows that they displace are then left out.
    """
    passing = [(tiled, window) for tiled in face_tracks for window in tiled.tiling.windows]
    counts_by_minute: Counter[int] = Counter()
    selected: list[tuple[TiledFaceTrack, Candidate]] = []
    for tiled, window in sorted(passing, key=lambda pair: -pair[1].statistics["motion_score"]):
        minute = int((tiled.face_track.frame_time_s(window.start) - face_tracks[0].face_track.frame_time_s(0)) // 60)
        if len(selected) < config.window.most and counts_by_minute[minute] < (config.window.per_minute or len(passing)):
            counts_by_minute[minute] += 1
            selected.append((tiled, window))

    selected = [(tiled, window) for tiled, window in selected if window.start not in tiled.displaced]
    selected += [(tiled, window) for tiled in face_tracks for window in tiled.trims]
    return sorted(
        selected, key=lambda pair: (pair[0].face_track.frame_time_s(pair[1].start), pair[0].face_track.number)
    )


def _find_main_rejection(face_tracks: Sequence[TiledFaceTrack]) -> tuple[AnalysedFaceTrack, FrameRejection]:
    """Return the rejection that best explains why a video has no samples, together with its face track.

    Only rejections of a complete window are considered if there are any. Failing that, those in face tracks with a face
    are, and otherwise all. Among them, this finds the rule that rejected the most frames, and returns its narrowest
    miss.
    """
    losses = [(tiled.face_track, loss) for tiled in face_tracks for loss in tiled.tiling.losses if loss is not None]
    losses = [pair for pair in losses if pair[1].window] or [pair for pair in losses if pair[0].face] or losses
    ((rule, _),) = Counter(loss.rule.rule for _, loss in losses).most_common(1)
    rule_losses = [pair for pair in losses if pair[1].rule.rule == rule]
    return min(rule_losses, key=lambda pair: abs(pair[1].rule.value - pair[1].rule.threshold))


def _build_stretches(
    face_tracks: Sequence[TiledFaceTrack], samples: Mapping[tuple[AnalysedFaceTrack, int], str]
) -> list[Stretch]:
    """Return the stretches of all face tracks, by grouping consecutive frames that have the same outcome.

    Consecutive stretches that have no face and the same rule are merged, even across face tracks.

    Args:
        samples: The clip id of each chosen window, keyed by its face track and its first frame.
    """
    stretches: list[Stretch] = []
    for tiled in face_tracks:
        for stretch in _iter_face_track_stretches(tiled, samples):
            # Merge consecutive stretches that have no face and the same rule, because a dissolve is many shots of one
            # frame.
            if stretches and stretch.lane is None and (stretches[-1].lane, stretches[-1].rule) == (None, stretch.rule):
                stretches[-1] = replace(stretch, t0_s=stretches[-1].t0_s)
            else:
                stretches.append(stretch)
    return stretches


def _iter_face_track_stretches(
    tiled: TiledFaceTrack, samples: Mapping[tuple[AnalysedFaceTrack, int], str]
) -> Iterator[Stretch]:
    """Yield a stretch for each run of a face track's frames that have the same outcome and reason.

    A rejected stretch reports the value of its middle frame.

    Args:
        samples: The clip id of each chosen window, keyed by its face track and its first frame.
    """
    face_track = tiled.face_track
    run_start = 0

    # Group rejections by the name of their rule, whatever its value. Group all other causes by identity, so that
    # adjacent windows stay separate.
    for _, run in itertools.groupby(
        _list_frame_causes(tiled, samples),
        lambda frame_cause: frame_cause.rule.rule if isinstance(frame_cause, FrameRejection) else id(frame_cause),
    ):
        run_causes = list(run)
        cause = run_causes[len(run_causes) // 2]
        t0_s = face_track.frame_time_s(run_start)
        t1_s = face_track.frame_time_s(run_start + len(run_causes))
        run_start += len(run_causes)
        if isinstance(cause, Candidate):
            yield Stretch(
                face_track.number, t0_s, t1_s, "kept", sample=samples[face_track, cause.start], face=face_track.face
            )
        elif isinstance(cause, FrameRejection):
            yield Stretch(face_track.number, t0_s, t1_s, "rejected", **vars(cause.rule), face=face_track.face)
        else:
            yield Stretch(face_track.number, t0_s, t1_s, "unused", cause or LEFTOVER_REASON, face=face_track.face)


def _list_frame_causes(
    tiled: TiledFaceTrack, samples: Mapping[tuple[AnalysedFaceTrack, int], str]
) -> list[Candidate | FrameRejection | str | None]:
    """Return the cause of each frame's outcome in a face track.

    Args:
        samples: The clip id of each chosen window, keyed by its face track and its first frame.

    Returns:
        For each frame, its sample's window, its rejection, the reason why it is unused, or None if it is left over.
    """
    causes: list[Candidate | FrameRejection | str | None] = list(tiled.tiling.losses)
    for window in tiled.tiling.windows:
        window_cause = window if (tiled.face_track, window.start) in samples else LIMIT_REASON
        num_frames = window.stop - window.start
        causes[window.start : window.stop] = [None if window.start in tiled.displaced else window_cause] * num_frames

    # Frames that a reviewer's trim shares with a neighbouring sample stay with that neighbour.
    for trim in tiled.trims:
        trim_frames = slice(trim.start, trim.stop)
        causes[trim_frames] = [
            frame_cause if isinstance(frame_cause, Candidate) else trim for frame_cause in causes[trim_frames]
        ]
    return causes
