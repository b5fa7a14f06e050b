"""Turn a reviewer's manual trims into windows, regardless of the rules.

The automatically chosen windows are kept, unless a trim overlaps or replaces them.

The analysis of a face track stops as soon as a rule fails. Its ``rejection`` is then that rule, its ``cause`` holds
those of the rule's statistics that its ``statistics`` lack, and ``followed``, the tracked face, may be None. A trim
there must therefore have the face tracked first. A face track whose ``number`` is None is a time span in which no
person is known. ``face_track.face`` and ``trim.crop`` are boxes ``(x0, y0, x1, y1)`` in fractions of the frame.
"""

from collections.abc import Callable, Iterable, Iterator, Sequence
from dataclasses import fields, replace

import numpy as np

from faceloom.curation.analysis.face_tracks import AnalysedFaceTrack
from faceloom.curation.analysis.per_frame import Span
from faceloom.curation.analysis.segment_analyser import SegmentAnalyser
from faceloom.curation.analysis.shot_analysis import ShotAnalysis
from faceloom.curation.analysis.tracked_face import TrackedFace
from faceloom.curation.config import CurationConfig
from faceloom.curation.measure.view import Shot
from faceloom.curation.selection.candidates import Candidate, build_candidate
from faceloom.curation.selection.clip_lengths import TIMESTAMP_ERROR_S
from faceloom.curation.selection.every_second import TiledFaceTrack, compute_signature
from faceloom.curation.selection.tiles import FrameRejection, Tiling
from faceloom.curation.selection.trial import WindowTrial
from faceloom.curation.selection.trim_bounds import UNTRIMMABLE_REASONS, TrimBounds, fit_crop
from faceloom.curation.selection.window_judge import WindowJudge
from faceloom.errors import UserError
from faceloom.landmarks.record import interpolate_missing
from faceloom.shards.decisions.decisions import FaceSpan, ReviewDecision
from faceloom.shards.decisions.origins import get_trim_origin, is_at_origin
from faceloom.shards.decisions.places import OVERLAP_TOLERANCE_S, is_same_face
from faceloom.shards.decisions.trims import FACE_NOT_FOUND_MESSAGE
from faceloom.shards.format.ledger_columns import TRIM_COLUMN
from faceloom.shards.schema import FRAMES

_JudgeFactory = Callable[[AnalysedFaceTrack, Iterable[Shot]], WindowJudge]
"""A function that creates the judge of a face track, given that track and the other people in the frame."""
_MIN_FRAMES_WITH_FACE = 3
"""The minimum number of frames of a sample that must have landmarks."""


class _SingleShotFace(TrackedFace):
    """A tracked face that counts as one shot, so that a reviewer's window can span edits and frames without the face."""

    def shots(self, max_gap: int) -> list[Span]:  # noqa: ARG002
        """Return a single span that covers all frames."""
        return [(0, len(self.clear))]


class ReviewerTrimApplier:
    """Applies the reviewer's trims of one video, shot by shot. Each trim must have exactly one place.

    Attributes:
        refusals: For each trim id, the reason why the trim was not made, or None if it was made.
    """

    def __init__(self, trims: Sequence[ReviewDecision], config: CurationConfig) -> None:
        self._trims = trims
        self._config = config
        self.refusals: dict[str, str | None] = {trim.id: FACE_NOT_FOUND_MESSAGE for trim in trims}

    def touches(self, face_track: AnalysedFaceTrack) -> bool:
        """Return whether the midpoint of any trim lies within the time span of ``face_track``."""
        start_s = face_track.frame_time_s(0)
        end_s = face_track.frame_time_s(len(face_track.sampling.indices))
        return any(start_s <= sum(trim.places[0].span_s) / 2 < end_s for trim in self._trims)

    def apply(
        self, shot: ShotAnalysis, face_tracks: list[TiledFaceTrack], analyst: SegmentAnalyser, judge_of: _JudgeFactory
    ) -> list[TiledFaceTrack]:
        """Return the face tracks of a shot with a window added for each trim that lies in them, and update ``refusals``.

        Args:
            face_tracks: The shot's face tracks with their automatically chosen windows. The list may be modified.
            analyst: Tracks the face of a face track whose analysis was ended early by a rule.
            judge_of: Creates the judge of a face track, given that track and the other people in the frame.
        """
        for trim in self._trims:
            if _find_face_track(face_tracks, trim) is None:
                continue
            try:
                # Tracking may take two rounds. A time span without a known person is first split into face tracks, and
                # the face track of the trim is then tracked.
                for _ in range(2):
                    if (index := _find_face_track(face_tracks, trim)) is not None and face_tracks[
                        index
                    ].face_track.followed is None:
                        face_tracks = [
                            *face_tracks[:index],
                            *_force_tracking(face_tracks[index].face_track, analyst),
                            *face_tracks[index + 1 :],
                        ]
                if (index := _find_face_track(face_tracks, trim)) is None or face_tracks[
                    index
                ].face_track.followed is None:
                    raise UserError(FACE_NOT_FOUND_MESSAGE)
                face_track = face_tracks[index].face_track
                window = _make_window(face_track, trim, self._config, judge_of, shot.list_others(face_track))
            except UserError as error:
                self.refusals[trim.id] = str(error)
            except (ArithmeticError, IndexError, ValueError) as error:
                # A trim that cannot be measured must not make the other samples from this footage fail.
                self.refusals[trim.id] = f"it could not be measured ({error})"
            else:
                face_tracks[index] = _add_trim_window(face_tracks[index], window, trim, self._trims)
                self.refusals[trim.id] = None
        return face_tracks


def _find_face_track(face_tracks: Sequence[TiledFaceTrack], trim: ReviewDecision) -> int | None:
    """Return the index of the face track that a trim refers to, or None if none matches its face and its midpoint.

    Several face tracks can match, for example if the trim names no face. A face inside the trim's crop is then preferred,
    next one that is present throughout the trim, and finally the tallest.
    """
    place = trim.places[0]
    (left, top, right, bottom) = trim.crop or (0, 0, 1, 1)
    ranks = {}
    for index, face_track in enumerate(tiled.face_track for tiled in face_tracks):
        start_s = face_track.frame_time_s(0)
        end_s = face_track.frame_time_s(len(face_track.sampling.indices))
        if start_s <= sum(place.span_s) / 2 < end_s and is_same_face(face_track.face, place.face):
            x0, y0, x1, y1 = face_track.face or (0, 0, 0, 0)
            covers_trim = (
                start_s - OVERLAP_TOLERANCE_S <= place.span_s[0] and place.span_s[1] <= end_s + OVERLAP_TOLERANCE_S
            )
            ranks[index] = left < (x0 + x1) / 2 < right and top < (y0 + y1) / 2 < bottom, covers_trim, y1 - y0
    return max(ranks, key=ranks.__getitem__, default=None)


def _force_tracking(face_track: AnalysedFaceTrack, analyst: SegmentAnalyser) -> Iterator[TiledFaceTrack]:
    """Yield the replacements of a face track that a rule has ended. That rule still rejects all their frames.

    A person's face track is replaced by its tracked version. A time span without a known person is replaced by the face
    tracks that are found in it, which are not tracked yet.

    Raises:
        UserError: If the time span has no known person, and its rule is one of :data:`UNTRIMMABLE_REASONS`.
    """
    assert face_track.rejection is not None
    if face_track.number is None and face_track.rejection.rule in UNTRIMMABLE_REASONS:
        raise UserError(UNTRIMMABLE_REASONS[face_track.rejection.rule])
    for new_face_track in analyst.force_tracking(face_track):
        yield TiledFaceTrack(
            new_face_track,
            Tiling([FrameRejection(face_track.rejection, face_track.cause)] * len(new_face_track.sampling.indices)),
        )


def _make_window(
    face_track: AnalysedFaceTrack,
    trim: ReviewDecision,
    config: CurationConfig,
    create_judge: _JudgeFactory,
    others: Iterable[Shot],
) -> Candidate:
    """Build the window for a trim, and run the measures on it as on any other window.

    The trim's id is stored among the window's ``texts``.

    Raises:
        UserError: If the face track is too short for a sample, or the face was found in too few frames.
    """
    assert face_track.followed is not None
    tracked_face = face_track.followed
    record = face_track.followed.track.record
    bounds = TrimBounds.from_span(face_track.frame_time_s(0), face_track.frame_time_s(len(record)), config)
    start, stop = _find_frames(face_track, bounds, trim.places[0], config)

    # A window may be longer than a sample, which shows only its first ``FRAMES`` (49) frames.
    if record.found[start:stop][:FRAMES].sum() < _MIN_FRAMES_WITH_FACE:
        raise UserError(FACE_NOT_FOUND_MESSAGE)

    # If no shot contains the whole window, treat the face track as a single shot.
    shot = next(
        (span for span in tracked_face.shots(config.character.max_gap) if span[0] <= start and stop <= span[1]), None
    )
    if shot is None:
        tracked_face = _SingleShotFace(
            **{field.name: getattr(tracked_face, field.name) for field in fields(tracked_face)}
        )
        shot = (0, len(record))

    # If the reviewer drew no box, the crop is chosen automatically.
    crop = None if trim.crop is None else fit_crop(trim.crop, (record.width, record.height), bounds.sizes)
    window = build_candidate(tracked_face, WindowTrial(tracked_face, shot, (start, stop), config, crop), config)

    # Interpolate the landmarks across gaps of any length, because the rules do not limit them here.
    window = replace(window, record=interpolate_missing(window.record, stop - start))
    window = create_judge(replace(face_track, followed=tracked_face), others).measure_and_reframe(window)
    return replace(window, texts={**window.texts, TRIM_COLUMN: trim.id})


def _find_frames(face_track: AnalysedFaceTrack, bounds: TrimBounds, place: FaceSpan, config: CurationConfig) -> Span:
    """Return the shortest span of analysed frames that holds the trim for ``place``.

    The span starts at the frame nearest to the trim's start, or earlier if the face track would end too soon. If no span
    is long enough, the whole face track is returned.

    Raises:
        UserError: If no span is long enough, and the trim already has the shortest allowed length.
    """
    # ``frames`` counts frames at ``bounds.fps``. That is the export's rate if ``export.frames`` is set, in which case
    # durations are compared below. Otherwise it is the rate of the analysis, and frames can be counted directly.
    t0_s, frames = bounds.fit(place)
    sampling = face_track.sampling
    num_face_track_frames = len(sampling.indices)
    min_span_s = (frames - 1) / bounds.fps - TIMESTAMP_ERROR_S

    def holds_clip(start: int, stop: int) -> bool:
        if not config.export.frames:
            return stop - start >= frames
        return sampling.span_s(start, stop, face_track.statistics["source_fps"]) >= min_span_s

    # ``times_s`` is on the file's clock, whereas ``t0_s`` counts from the source's first frame, ``pts_s[0]``.
    nearest_frame = int(np.abs(sampling.times_s - face_track.segment.probed.pts_s[0] - t0_s).argmin())
    spans = (
        (start, stop) for start in range(nearest_frame, -1, -1) for stop in range(start + 2, num_face_track_frames + 1)
    )
    if (
        shortest_span := next((span for span in spans if holds_clip(*span)), None)
    ) is None and frames == bounds.lengths[0]:
        raise UserError("this shot is slightly too short for the shortest sample")
    return shortest_span or (0, num_face_track_frames)


def compute_trim_span_s(face_track: AnalysedFaceTrack, window: Candidate, trim: ReviewDecision) -> tuple[float, float]:
    """Return the time span of the sample or clip that a trim's window holds."""
    # A window is a little longer than its clip. That margin must not displace a neighbouring window, so end the span
    # where the clip ends, but discount no more than the window's last two frames.
    start_s = face_track.frame_time_s(window.start)
    (t0_s, t1_s) = trim.places[0].span_s
    return start_s, min(
        face_track.frame_time_s(window.stop), max(start_s + t1_s - t0_s, face_track.frame_time_s(window.stop - 2))
    )


def is_displaced(
    span_s: tuple[float, float], made_by: ReviewDecision | None, trim_span_s: tuple[float, float], trim: ReviewDecision
) -> bool:
    """Return whether a sample of the same face must make way for a trim.

    It must if it overlaps the trim's time span by more than :data:`OVERLAP_TOLERANCE_S`. It must also if the trim *moves*
    it, as when a reviewer shifts a sample from 10–14 s to 20–24 s.

    A moved sample is recognised by its *origin*, the span that it had before any trim moved it: the ``origin_s`` of the
    trim's place must cover most of that origin. If the place has no ``origin_s``, one of the places in ``trim.others``,
    which say what the trim replaces, must cover most of the sample's present span.

    Args:
        made_by: The earlier trim that has made the sample, if any.
    """
    if min(span_s[1], trim_span_s[1]) - max(span_s[0], trim_span_s[0]) > OVERLAP_TOLERANCE_S:
        return True
    place = trim.places[0]
    if place.origin_s:
        return is_at_origin(place.origin_s, get_trim_origin(made_by, place.source) if made_by else span_s)
    return any(is_at_origin(other.span_s, span_s) for other in trim.others)


def _add_trim_window(
    tiled: TiledFaceTrack, window: Candidate, trim: ReviewDecision, trims: Sequence[ReviewDecision]
) -> TiledFaceTrack:
    """Return a copy of the face track with the window of a trim added, and the windows in its way displaced."""
    face_track = tiled.face_track
    assert face_track.followed is not None
    trim_span_s = compute_trim_span_s(face_track, window, trim)

    def is_in_way(other: Candidate) -> bool:
        made_by = next(
            (earlier_trim for earlier_trim in trims if earlier_trim.id == other.texts.get(TRIM_COLUMN)), None
        )
        return is_displaced(
            (face_track.frame_time_s(other.start), face_track.frame_time_s(other.stop)), made_by, trim_span_s, trim
        )

    # Displaced automatic windows stay in the tiling, and are only listed by their start frames.
    return replace(
        tiled,
        trims=[*(earlier_trim for earlier_trim in tiled.trims if not is_in_way(earlier_trim)), window],
        displaced=tiled.displaced
        | {automatic_window.start for automatic_window in tiled.tiling.windows if is_in_way(automatic_window)},
        signature=tiled.signature or compute_signature(face_track),
    )
