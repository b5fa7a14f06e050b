"""Collect the per-frame evidence for the rejection of one stretch, for the sheets of ``faceloom inspect``.

Many rules have no value per frame, only one per window. For those, the windows in the stretch are evaluated, and each
frame gets the best value of any window that contains it.

A ``Span`` is a half-open range of a face track's analysed frames.
"""

from collections.abc import Iterator, Mapping, Sequence
from contextlib import suppress
from pathlib import Path

import numpy as np
import pyarrow.compute as pc

from faceloom.audit.sheets.evidence import Evidence, make_flag_evidence, make_limit_evidence
from faceloom.curation.analysis.face_tracks import AnalysedFaceTrack
from faceloom.curation.analysis.per_frame import Span
from faceloom.curation.config import CurationConfig, list_packaged_measures
from faceloom.curation.measure.cover import Cover
from faceloom.curation.rules.display import RuleCurve
from faceloom.curation.rules.expressions import evaluate
from faceloom.curation.rules.table import Rule
from faceloom.curation.selection.candidates import Candidate, build_candidate
from faceloom.curation.selection.measures import MAX_NOSE_DISTANCE, MEASURES_TABLE, NOSE_LANDMARK
from faceloom.curation.selection.trial import WindowTrial
from faceloom.errors import UserError
from faceloom.record_types import Row
from faceloom.shards.side_tables import analysis
from faceloom.video.frame_reader import FrameReader

_MAX_WINDOWS = 60
"""The maximum number of windows that are evaluated in one stretch."""
_MAX_OCCLUSION_FRAMES = 60
"""The maximum number of frames of one stretch that are checked for a covered face."""
_TIME_TOLERANCE_S = 0.002
"""The tolerance for comparing frame times with the rounded times of stretches."""


def read_measure_results(dataset: Path, block: int | None, clip_id: str) -> list[Row]:
    """Return the stored results of the measures for the windows of a video that were tried, or nothing if none can be read.

    The measures are not run again, because a dataset does not contain their code. Each result has the window's times on
    the file's clock, the position of the face's ``nose``, and the measured statistics as ``numbers``.

    Args:
        block: The number of the dataset's block that holds the video, or None if it is unknown.
    """
    with suppress(analysis.AnalysisError):
        if block is not None and MEASURES_TABLE.name in (record := analysis.read_record(dataset, block)).tables:
            rows = analysis.read_columns(
                dataset, MEASURES_TABLE.name, block, record, ["clip_id", "t0_s", "t1_s", "nose", "numbers"]
            )
            return list(rows.filter(pc.equal(rows["clip_id"], clip_id)).to_pylist())
    return []


def locate_stretch(stretch: Row, face_tracks: Sequence[AnalysedFaceTrack]) -> tuple[AnalysedFaceTrack, Span] | None:
    """Return the face track that has the most frames within a stretch, and the span of those frames.

    Only face tracks with the stretch's ``lane`` are considered. Returns None if none of them overlaps it.
    """
    overlaps = []
    for face_track in face_tracks:
        # Stretches count from the source's first frame, which is at `pts_s[0]` on the file's clock.
        times_s = face_track.sampling.times_s - face_track.segment.probed.pts_s[0] + _TIME_TOLERANCE_S
        start, stop = np.searchsorted(times_s, [stretch["t0_s"], stretch["t1_s"]]).tolist()
        overlaps += [(face_track, (start, stop))] * (face_track.number == stretch["lane"] and start < stop)
    return max(overlaps, key=lambda overlap: overlap[1][1] - overlap[1][0], default=None)


def evaluate_span_as_window(face_track: AnalysedFaceTrack, span: Span, config: CurationConfig) -> Candidate | None:
    """Build a window, with its statistics, from the part of ``span`` that lies in one shot.

    The first shot is used that shares at least three frames with the span, and has the face in one of them. Returns
    None if there is no such shot, or if the face was not tracked.
    """
    # The track can split a face track further: at a jump cut, near a second person, or where the face is lost for more
    # than `max_gap` frames.
    tracked_face = face_track.followed
    for shot in tracked_face.shots(config.character.max_gap) if tracked_face else ():
        start = max(shot[0], span[0])
        stop = min(shot[1], span[1])
        if tracked_face and stop - start > 2 and tracked_face.track.record.found[start:stop].any():
            return build_candidate(tracked_face, WindowTrial(tracked_face, shot, (start, stop), config), config)
    return None


def narrow_evidence(evidence: Evidence, span: Span) -> Evidence:
    """Return the evidence for only those frames that lie in ``span``."""
    is_in_span = (span[0] <= evidence.frames) & (evidence.frames < span[1])
    return Evidence(
        evidence.frames[is_in_span],
        evidence.description,
        evidence.values[is_in_span],
        evidence.limit,
        evidence.is_failing[is_in_span],
    )


def trace_cover(
    rule: Rule, face_track: AnalysedFaceTrack, span: Span, reader: FrameReader, config: CurationConfig
) -> Evidence | None:
    """Run the occlusion model on frames of ``span`` to find where the face is covered. A dataset stores only the total.

    Returns:
        Evidence that flags the covered frames. None if ``rule`` is not ``cover_on_face``, if the measure is off or its
        model cannot be loaded, if the face was not tracked, or if none of the checked frames is covered.
    """
    # A user's own measure may have the same name, so check that this one comes with Faceloom.
    if rule.name != "cover_on_face" or Cover.name not in list_packaged_measures(config) or face_track.followed is None:
        return None

    # Use the versions of the model weights with which the dataset was curated.
    cover = Cover(**config.measures[Cover.name]).with_weight_versions(config.weights)
    record = face_track.followed.track.record
    try:
        finder = cover.load("cpu")
    except UserError:
        return None

    frames = span[0] + np.flatnonzero(record.found[slice(*span)])
    frames = frames[:: len(frames) // _MAX_OCCLUSION_FRAMES + 1]
    points = record.points[frames, :, :2] * [record.width, record.height]
    is_covered = [
        *map(
            cover.is_covered,
            map(finder.estimate, reader.frames(face_track.sampling.indices[frames]), points, strict=False),
        )
    ]
    return make_flag_evidence(frames, "1 where the mouth or eyes are covered", is_covered) if any(is_covered) else None


def trace_windows(
    rule: Rule,
    row: Row,
    face_track: AnalysedFaceTrack,
    span: Span,
    measure_results: Sequence[Row],
    config: CurationConfig,
) -> Evidence:
    """Return evidence in which each frame of ``span`` has the rule's value in the best window that contains the frame.

    Args:
        row: The rejected ledger row or stretch. It supplies the threshold, and also the value of all frames if no
            window has the rule's statistics.
        measure_results: The video's stored results from :func:`read_measure_results`.
    """
    frames = np.arange(*span)

    # `at_most` means that the threshold is a maximum, so the lowest value is the best. Both functions ignore NaN, which
    # is the value of a window that lacks the rule's statistics.
    take_best = np.fmin if rule.at_most else np.fmax
    values = np.full(len(face_track.sampling.times_s), np.nan)
    description = str(RuleCurve.WINDOWS)
    for (start, stop), statistics in _iter_window_statistics(face_track, span, measure_results, config):
        values[start:stop] = take_best(values[start:stop], float(evaluate(rule.value, statistics, config)))
    if np.isnan(values[frames]).all():
        values[:] = row["value"]
        description = "the value that was recorded for this time span"
    return make_limit_evidence(frames, description, values[frames], row["threshold"], rule.at_most)


def _iter_window_statistics(
    face_track: AnalysedFaceTrack, span: Span, measure_results: Sequence[Row], config: CurationConfig
) -> Iterator[tuple[Span, Mapping[str, float]]]:
    """Yield the frames and the statistics of windows of a face track, or nothing if its face was not tracked.

    The windows with stored measure results come first. Windows of the minimum length follow, spread evenly over ``span``.
    """
    if face_track.followed is None:
        return

    # The stored results cover all faces of the video, so the position of the nose tells which belong to this face
    # track.
    for measure_result in measure_results:
        # Adding half a frame interval rounds each time to the nearest frame.
        start, stop = np.searchsorted(
            face_track.sampling.times_s + 0.5 / face_track.sampling.fps,
            [measure_result["t0_s"], measure_result["t1_s"]],
        ).tolist()
        noses = face_track.followed.track.record.points[start:stop, NOSE_LANDMARK, :2]
        if (np.abs(noses - measure_result["nose"]).max(axis=1) <= MAX_NOSE_DISTANCE).any():
            yield (start, stop), dict(measure_result["numbers"])

    length = config.window.min_frames
    for start in np.unique(np.linspace(span[0], max(span[0], span[1] - length), _MAX_WINDOWS).astype(int)).tolist():
        if window := evaluate_span_as_window(face_track, (start, start + length), config):
            yield (window.start, window.stop), window.statistics
