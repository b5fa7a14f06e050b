"""Find the cuts that explain why footage is too short for a sample.

The ledger joins consecutive short shots into one stretch, so it does not say where the cuts are. Nor does it say when a
cut is the cause of *leftover* time, which fails no filter but is too short for another sample. This module recovers the
cuts from the analysed face tracks.

A *segment* here is a :class:`SourceSegment`: a run of a video's frames with one frame size. Its ``sampling.times_s``
are the times of its analysed frames on the file's clock, and a face track's are a slice of them. Stretches count from
the source's first frame instead, which is at ``probed.pts_s[0]`` on that clock.
"""

from collections import defaultdict
from collections.abc import Iterable, Iterator, Sequence
from contextlib import suppress
from pathlib import Path
from typing import Any, NamedTuple

import numpy as np

from faceloom.audit.prediction.block import CLIP_COLUMNS, load_canonical_face
from faceloom.curation.accounting.stretches import LEFTOVER_REASON
from faceloom.curation.accounting.words import CUT_TIMES_KEY, JUMP_CUT_TIMES_KEY, SHORT_SHOT_RULE
from faceloom.curation.analysis.face_tracks import NOT_ANALYSED, AnalysedFaceTrack, RuleFailure
from faceloom.curation.analysis.segment_analyser import SegmentAnalyser
from faceloom.curation.analysis.segment_reader import SegmentReader
from faceloom.curation.analysis.segments import SourceSegment
from faceloom.curation.analysis.store.cache import AnalysisStore, NotAnalysed, iter_stored_results
from faceloom.curation.analysis.store.stored_rows import read_video_analyses
from faceloom.curation.analysis.store.tables import SEGMENTS
from faceloom.curation.clock import StepClock
from faceloom.curation.config import CurationConfig
from faceloom.curation.ledger import SCHEMA
from faceloom.curation.manifest.clips import Clip
from faceloom.errors import UserError
from faceloom.landmarks.runs import find_runs
from faceloom.record_types import Row
from faceloom.shards.contents.lookup import LedgerRowFinder
from faceloom.shards.dataset import DatasetRecord
from faceloom.shards.side_tables.analysis import AnalysisError, VideoTables, read_record

REASONS_WITH_CUTS = (SHORT_SHOT_RULE, LEFTOVER_REASON)
"""The reasons of the stretches that a cut may explain."""
_TIME_TOLERANCE_S = 0.002
"""The tolerance for comparing frame times with the rounded times of stretches."""
_Shots = Sequence[Sequence[AnalysedFaceTrack]]
"""The face tracks of each shot of a video."""


class ShotBoundary(NamedTuple):
    """A cut or a gradual transition between two shots.

    Attributes:
        segment: The segment of the video in which it lies.
        before: The index of the last frame before it, among the segment's analysed frames.
        after: The index of the first frame after it.
        is_within_face_track: Whether one face track continues across it, as at a jump cut.
    """

    segment: SourceSegment
    before: int
    after: int
    is_within_face_track: bool = False

    def frame_time_s(self, frame_index: int) -> float:
        """Return the time of one of the segment's analysed frames, counted from the first frame of the source."""
        return round(float(self.segment.sampling.times_s[frame_index] - self.segment.probed.pts_s[0]), 6)

    @property
    def span_s(self) -> tuple[float, float]:
        """The start and end time of the transition. They are equal for a cut, even if one frame mixes both shots."""
        t0_s = self.frame_time_s(self.before + 1)
        return t0_s, t0_s if self.after - self.before <= 2 else self.frame_time_s(self.after)

    @property
    def kind(self) -> str:
        """``transition``, ``jump cut`` or ``cut``."""
        t0_s, t1_s = self.span_s
        return "transition" if t0_s < t1_s else "jump cut" if self.is_within_face_track else "cut"


def find_cuts(shots: _Shots, stretches: Sequence[Row]) -> list[ShotBoundary]:
    """Return the cuts and transitions that lie within the stretches or at their ends, in chronological order.

    A jump cut, which is found in the track of one face, counts only if one of the stretches has that face track's
    number.

    Args:
        shots: The face tracks of each shot of one video.
    """
    shot_starts_by_segment: dict[int, tuple[SourceSegment, np.ndarray]] = {}
    face_track_starts: set[tuple[int, int]] = set()
    face_track_numbers = {stretch["lane"] for stretch in stretches}

    # Mark the frames of each segment at which a shot starts. A shot starts with its earliest face track.
    for face_tracks in shots:
        segment = face_tracks[0].segment
        times_s = face_tracks[0].segment.sampling.times_s
        _, is_shot_start = shot_starts_by_segment.setdefault(id(segment), (segment, np.zeros(len(times_s), bool)))
        first_frames = times_s.searchsorted([face_track.sampling.times_s[0] for face_track in face_tracks])
        is_shot_start[first_frames.min()] = True
        face_track_starts.add((id(segment), int(first_frames.min())))
        for face_track, first_frame in zip(face_tracks, first_frames, strict=True):
            # `followed` is None if the face was not tracked. `track.starts` marks the face track's frames that do not
            # continue the previous one. Its first frame is skipped, because a face may simply appear in the middle of a
            # shot.
            if face_track.followed and face_track.number in face_track_numbers:
                is_shot_start[first_frame + 1 : first_frame + len(face_track.sampling.times_s)] |= (
                    face_track.followed.track.starts[1:]
                )

    # Every frame of a transition counts as the start of a shot, so each run of starts is one boundary. A segment's
    # first frame also starts a shot, but is not a cut, and is skipped. That shifts the indices by one, so `start` is
    # the frame before the run and `stop` is its last frame, with which the next shot begins.
    cuts = [
        ShotBoundary(
            segment,
            int(start),
            int(stop),
            all((id(segment), frame + 1) not in face_track_starts for frame in range(start, stop)),
        )
        for segment, is_shot_start in shot_starts_by_segment.values()
        for start, stop in find_runs(is_shot_start[1:])
    ]

    # Keep the boundaries that touch a stretch.
    spans = [(stretch["t0_s"] - _TIME_TOLERANCE_S, stretch["t1_s"] + _TIME_TOLERANCE_S) for stretch in stretches]
    cuts_by_span = {
        cut.span_s: cut
        for cut in cuts
        if any(t0_s <= cut.frame_time_s(cut.after) and cut.frame_time_s(cut.before + 1) <= t1_s for t0_s, t1_s in spans)
    }
    return [cuts_by_span[span_s] for span_s in sorted(cuts_by_span)]


def add_cut_times(dataset: Path, config: CurationConfig, stretches: Iterable[Row], clips: Iterable[Row]) -> list[Row]:
    """Return the stretches, with their cuts added to those that were rejected for short shots or are left over.

    The times are ``(start, end)`` pairs under the key ``cuts_s``, with equal values for a hard cut. If any are jump
    cuts, ``jump_cuts_s`` has the start time of each of these. The cuts come from the stored analysis, so no video is
    read, and only the blocks with such stretches are opened. A stretch stays unchanged if its analysis cannot be read
    or shows no cut.

    Args:
        stretches: Stretches in chronological order. A leftover one is explained best if its neighbours are included.
        clips: The ledger rows of the stretches' videos, each with its ``part``.
    """
    stretches = list(stretches)

    wanted_clip_ids = {stretch["clip_id"] for stretch in stretches if stretch["rule"] in REASONS_WITH_CUTS}
    rows_by_block: defaultdict[int, dict[str, Row]] = defaultdict(dict)
    for row in clips:
        if row["clip_id"] in wanted_clip_ids:
            rows_by_block[row["part"]][row["clip_id"]] = row

    for block, rows in rows_by_block.items():
        with suppress(AnalysisError, UserError):  # The ledger's description then has to do.
            record = read_record(dataset, block)
            for clip_id, tables in read_video_analyses(dataset, block, record, record.tables, rows).items():
                shots = list(read_shots(rows[clip_id], tables, config))
                indices = [index for index, stretch in enumerate(stretches) if stretch["clip_id"] == clip_id]
                video_stretches = [stretches[index] for index in indices]
                for index, stretch in zip(indices, video_stretches, strict=True):
                    if cuts := _find_explaining_cuts(shots, stretch, video_stretches):
                        stretches[index] = {**stretch, **summarise_cuts(cuts)}
    return stretches


def summarise_cuts(cuts: Sequence[ShotBoundary]) -> dict[str, Any]:
    """Return the keys with which a stretch describes its cuts: ``cuts_s`` and, if there are jump cuts, ``jump_cuts_s``."""
    jump_cuts_s = [cut.span_s[0] for cut in cuts if cut.kind == "jump cut"]
    return {CUT_TIMES_KEY: [cut.span_s for cut in cuts]} | ({JUMP_CUT_TIMES_KEY: jump_cuts_s} if jump_cuts_s else {})


def _find_explaining_cuts(shots: _Shots, stretch: Row, video_stretches: Sequence[Row]) -> list[ShotBoundary]:
    """Return the cuts that make a stretch too short for a sample, or nothing if it has another reason."""
    if stretch["rule"] not in REASONS_WITH_CUTS:
        return []
    if (cuts := find_cuts(shots, [stretch])) or stretch["rule"] == SHORT_SHOT_RULE:
        return cuts

    # The samples of a shot may be placed next to its cut, which puts the leftover time at the shot's other end. So
    # extend the stretch over the adjacent samples of its face track, and take the nearest cut.
    samples = [
        other
        for other in video_stretches
        if other["sample"] and (other["lane"], other["face"]) == (stretch["lane"], stretch["face"])
    ]
    t0_s = stretch["t0_s"]
    t1_s = stretch["t1_s"]
    for later in samples:
        t1_s = later["t1_s"] if abs(later["t0_s"] - t1_s) < _TIME_TOLERANCE_S else t1_s
    for earlier in reversed(samples):
        t0_s = earlier["t0_s"] if abs(earlier["t1_s"] - t0_s) < _TIME_TOLERANCE_S else t0_s
    cuts = find_cuts(shots, [{**stretch, "t0_s": t0_s, "t1_s": t1_s}])
    return sorted(cuts, key=lambda cut: abs(cut.span_s[0] - stretch["t0_s"]))[:1]


def look_up_cut_times(dataset: Path, config: CurationConfig, stretch: Row) -> Row:
    """Look up the video of one stretch in the ledger, and return the stretch as :func:`add_cut_times` extends it."""
    clips = LedgerRowFinder(dataset, DatasetRecord.load(dataset), SCHEMA).find_rows([stretch["clip_id"]], "clip_id")
    return add_cut_times(dataset, config, [stretch], clips.to_pylist())[0]


def read_shots(
    row: Row, tables: VideoTables, config: CurationConfig, *, with_tracks: bool = True
) -> Iterator[Sequence[AnalysedFaceTrack]]:
    """Yield the face tracks of each shot of a video, rebuilt from its stored analysis.

    Within each segment of the video, this stops at the first shot that needs a result that was not stored.

    Args:
        row: The video's ledger row.
        tables: The video's stored analysis.
        with_tracks: Whether to restore the landmarks and jump cuts of each face track, which takes most of the time.
    """
    clip = Clip(**{name: row[name] for name in CLIP_COLUMNS if name in row})
    stored_segments = list(iter_stored_results(tables, SEGMENTS))

    # The analyser does not track a face track for which a failure is predicted.
    predicted_failures = None if with_tracks else [RuleFailure(NOT_ANALYSED, {})]

    # `source` identifies the bytes of the video's file.
    for source, segment in stored_segments:
        if "duration_s" not in segment.statistics:  # A photo has no duration, and no shots.
            continue

        # A video that as a whole is too short for a full sample may have a lower minimum length.
        video_config = config.fit_to_take(segment.statistics["duration_s"]) if len(stored_segments) == 1 else config
        clock = StepClock()

        # This reader has no models (the first None), no export frame rate (the second) and no video, so it raises
        # `NotAnalysed` for a result that is not stored.
        reader = SegmentReader(
            segment, AnalysisStore(row["clip_id"], source, tables, footage=False), None, video_config, clock, None
        )
        analyser = SegmentAnalyser(
            clip, reader, load_canonical_face(), video_config, clock, lambda *_: predicted_failures
        )
        with suppress(NotAnalysed):
            yield from (shot.face_tracks for shot in analyser.analyse_shots())
