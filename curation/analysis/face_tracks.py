"""Describe the result of the analysis for one person in one shot.

Time without any face gets a face track too, so that the face tracks cover the shot.
"""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field, replace
from typing import NamedTuple

import numpy as np
from numpy.typing import NDArray

from faceloom.curation.analysis.census import Census
from faceloom.curation.analysis.embeddings import (
    FaceObservation,
    FaceTrackEmbedding,
    FaceTrackObservations,
    normalise_box,
)
from faceloom.curation.analysis.sampling import Sampling
from faceloom.curation.analysis.segments import SourceSegment
from faceloom.curation.analysis.tracked_face import TrackedFace
from faceloom.curation.config import CurationConfig
from faceloom.curation.rules.outcome import Rejected
from faceloom.curation.rules.table import first_failure
from faceloom.landmarks.landmarker import Region
from faceloom.landmarks.runs import find_runs

NOT_ANALYSED = Rejected("not_analysed", 0.0, 1.0)
"""Stands in for a failed rule where a result is not stored and there is no footage. It never appears in a ledger."""


class RuleFailure(NamedTuple):
    """A rule that failed, and the statistics on which it failed."""

    rule: Rejected
    statistics: Mapping[str, float]


@dataclass(frozen=True, eq=False)
class AnalysedFaceTrack:
    """One person in one shot, or a time span that belongs to nobody.

    Attributes:
        sampling: The face track's frames, which are a slice of the segment's sampled frames.
        end_s: When the last frame ends, on the file's clock.
        rejection: The failed rule that ended the analysis, if any.
        cause: The statistics of that rule that are not among the face track's own ``statistics``.
        panel: The person's panel, or None if they have the whole image.
        census: The shot's census, with this person as the main character.
        followed: The tracked face, or None if it was not tracked.
        embedding: The face recognition embedding, if one was computed.
    """

    segment: SourceSegment
    sampling: Sampling
    end_s: float
    statistics: Mapping[str, float]
    rejection: Rejected | None = None
    cause: Mapping[str, float] = field(default_factory=dict)
    number: int | None = None
    """The person's position among the people of the shot, in reading order. None if the face track has no such person."""
    face: tuple[float, ...] | None = None
    """The face's median box ``(x0, y0, x1, y1)``, as fractions of the frame."""
    is_person: bool = False
    """Whether the census found a real person here, rather than a poster or a mirror image."""
    panel: Region | None = None
    census: Census | None = None
    followed: TrackedFace | None = None
    embedding: FaceTrackEmbedding | None = None
    name: str = ""
    """The seed for the choice of the crop, which is therefore the same throughout the face track."""
    faults: Sequence[RuleFailure] = ()
    """For a hopeless face track, the rejection reason of each frame."""
    detections: Sequence[tuple[float, tuple[float, ...]]] = ()
    """For a face without a ``census``, each time on the file's clock at which it was detected, and its box there."""

    def frame_time_s(self, frame: int) -> float:
        """Return when a frame of the face track begins, counted from the source's first frame.

        Past the last one, return the face track's end.
        """
        times_s = self.sampling.times_s
        return round(float((times_s[frame] if frame < len(times_s) else self.end_s) - self.segment.probed.pts_s[0]), 6)


def create_face_track(
    segment: SourceSegment,
    span: tuple[int, int],
    statistics: Mapping[str, float],
    ended: Rejected | None = None,
    cause: Mapping[str, float] | None = None,
) -> AnalysedFaceTrack:
    """Create a face track, as yet without a person, for a ``(start, stop)`` span of the segment's sampled frames."""
    (start, stop) = span
    segment_sampling = segment.sampling
    sampling = replace(
        segment_sampling, indices=segment_sampling.indices[start:stop], times_s=segment_sampling.times_s[start:stop]
    )
    end_s = float(segment_sampling.times_s[stop]) if stop < len(segment_sampling.times_s) else segment.end_s
    return AnalysedFaceTrack(segment, sampling, end_s, statistics, ended, cause or {})


def create_faceless_face_tracks(
    segment: SourceSegment,
    shot: tuple[int, int],
    is_empty: NDArray[np.bool_],
    statistics: Mapping[str, float],
    conversion_errors: Mapping[str, float],
    config: CurationConfig,
) -> list[AnalysedFaceTrack]:
    """Create an ended face track for each run of a shot's sampled frames that the mask ``is_empty`` marks.

    The rule is ``no_face``, unless ``conversion_errors`` fail a rule of their own, as for sideways video.
    """
    fps = segment.sampling.fps
    no_face_rule, no_face_cause = reject_too_short("no_face", "face_run_s", 0, fps, config.window.min_frames)
    rule = first_failure(conversion_errors, config) or no_face_rule
    return [
        create_face_track(segment, (shot[0] + start, shot[0] + stop), statistics, rule, no_face_cause)
        for start, stop in find_runs(is_empty)
    ]


def reject_too_short(
    rule: str, statistic: str, num_frames: int, fps: float, min_frames: int
) -> tuple[Rejected, dict[str, float]]:
    """Return the rejection of a run of frames that is too short for a window, and a dictionary with its one statistic.

    Both lengths are converted to seconds from the first to the last frame.

    Args:
        rule: The name of the rule to report.
        statistic: The name under which the run's duration is reported.
    """
    seconds = max(0, num_frames - 1) / fps
    return Rejected(rule, seconds, (min_frames - 1) / fps), {statistic: seconds}


def list_detections(census: Census) -> list[tuple[float, tuple[float, ...]]]:
    """Return each time at which a census shows its main face, and the face's box there as fractions of the frame."""
    timed_faces = zip(census.cast.times_s, census.cast.main, strict=True)
    return [(float(time_s), normalise_box(face.box, census.size)) for time_s, face in timed_faces if face]


def list_observations(face_track: AnalysedFaceTrack, views: Sequence[FaceObservation]) -> FaceTrackObservations:
    """Attach the observations from which a person's embedding is computed to the fields that identify their face track."""
    assert face_track.number is not None
    assert face_track.face is not None
    end_s = face_track.frame_time_s(len(face_track.sampling.indices))
    return FaceTrackObservations(face_track.number, face_track.frame_time_s(0), end_s, face_track.face, views)
