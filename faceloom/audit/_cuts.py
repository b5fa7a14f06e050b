"""Find the times of the cuts in footage whose shots are too short for a sample.

The *ledger* (the table of per-clip results) joins consecutive short shots into one *stretch*, a time span with one
outcome, so it does not say where the cuts are. This module recovers them from the analysed *lanes*. A lane is one face
tracked through one shot.

The word *part* has two meanings here. In a clip, it is a run of frames with one frame size. In a dataset, it is the
number of a *block*, a group of clips that are stored together.

A part's ``sampling.times_s`` are the times of its analysed frames on the file's clock, and a lane's are a slice of
them. Stretches count from the source's first frame instead, which is at ``probed.pts_s[0]`` on that clock.
"""

from collections import defaultdict
from collections.abc import Iterable, Iterator, Mapping, Sequence
from contextlib import suppress
from pathlib import Path
from typing import Any, NamedTuple

import numpy as np

from faceloom.audit._reselect.block import _CLIP_COLUMNS, _load_canonical_face
from faceloom.curation._analyse.footage import SegmentReader
from faceloom.curation._analyse.lanes import AnalysedLane, SegmentAnalyser
from faceloom.curation._analyse.parts import SourceSegment
from faceloom.curation._analyse.store import AnalysisStore, NotAnalysed, iter_stored_results
from faceloom.curation._analyse.tables import PARTS
from faceloom.curation._clock import StepClock
from faceloom.curation._frames.spans import runs_of
from faceloom.curation._time.words import CUT_TIMES_KEY, SHORT_SHOT_RULE
from faceloom.curation.config import CurationConfig
from faceloom.curation.ledger import SCHEMA
from faceloom.curation.manifest.clips import Clip
from faceloom.errors import UserError
from faceloom.managing._stills.stored_rows import read_clip_analyses
from faceloom.shards._contents.looking_up import ClipFinder
from faceloom.shards._side_tables.analysis import AnalysisError, ClipTables, read_record
from faceloom.shards.dataset import DatasetRecord

_TIME_TOLERANCE_S = 0.002
"""The tolerance for comparing frame times with the rounded times of stretches."""
_Row = Mapping[str, Any]
_Shots = Sequence[Sequence[AnalysedLane]]
"""The lanes of each shot of a clip."""


class ShotBoundary(NamedTuple):
    """A cut or a gradual transition between two shots.

    Attributes:
        part: The part of the clip in which it lies.
        before: The index of the last frame before it, among the part's analysed frames.
        after: The index of the first frame after it.
    """

    part: SourceSegment
    before: int
    after: int

    def frame_time_s(self, frame_index: int) -> float:
        """Return the time of one of the part's analysed frames, counted from the first frame of the source."""
        return round(float(self.part.sampling.times_s[frame_index] - self.part.probed.pts_s[0]), 6)

    @property
    def span_s(self) -> tuple[float, float]:
        """The start and end time of the transition. They are equal for a cut, even if one frame mixes both shots."""
        t0_s = self.frame_time_s(self.before + 1)
        return t0_s, t0_s if self.after - self.before <= 2 else self.frame_time_s(self.after)


def find_cuts(shots: _Shots, stretches: Sequence[_Row]) -> list[ShotBoundary]:
    """Return the cuts and transitions that lie within the stretches or at their ends, in chronological order.

    A jump cut, which is found in the track of one face, counts only if one of the stretches has that lane's number.

    Args:
        shots: The lanes of each shot of one clip.
    """
    shot_starts_by_part: dict[int, tuple[SourceSegment, np.ndarray]] = {}
    lane_numbers = {stretch["lane"] for stretch in stretches}

    # Mark the frames of each part at which a shot starts. A shot starts with its earliest lane.
    for lanes in shots:
        part = lanes[0].part
        times_s = lanes[0].part.sampling.times_s
        _, is_shot_start = shot_starts_by_part.setdefault(id(part), (part, np.zeros(len(times_s), bool)))
        first_frames = times_s.searchsorted([lane.sampling.times_s[0] for lane in lanes])
        is_shot_start[first_frames.min()] = True
        for lane, first_frame in zip(lanes, first_frames, strict=True):
            # `followed` is None if the face was not tracked. `track.starts` marks the lane's frames that do not
            # continue the previous one. Its first frame is skipped, because a face may simply appear in the middle of a
            # shot.
            if lane.followed and lane.number in lane_numbers:
                is_shot_start[first_frame + 1 : first_frame + len(lane.sampling.times_s)] |= lane.followed.track.starts[
                    1:
                ]

    # Every frame of a transition counts as the start of a shot, so each run of starts is one boundary. A part's first
    # frame also starts a shot, but is not a cut, and is skipped. That shifts the indices by one, so `start` is the
    # frame before the run and `stop` is its last frame, with which the next shot begins.
    cuts = [
        ShotBoundary(part, int(start), int(stop))
        for part, is_shot_start in shot_starts_by_part.values()
        for start, stop in runs_of(is_shot_start[1:])
    ]

    # Keep the boundaries that touch a stretch.
    spans = [(stretch["t0_s"] - _TIME_TOLERANCE_S, stretch["t1_s"] + _TIME_TOLERANCE_S) for stretch in stretches]
    cuts_by_span = {
        cut.span_s: cut
        for cut in cuts
        if any(t0_s <= cut.frame_time_s(cut.after) and cut.frame_time_s(cut.before + 1) <= t1_s for t0_s, t1_s in spans)
    }
    return [cuts_by_span[span_s] for span_s in sorted(cuts_by_span)]


def add_cut_times(
    dataset: Path, config: CurationConfig, stretches: Iterable[_Row], clips: Iterable[_Row]
) -> list[_Row]:
    """Return the stretches, with the times of the cuts added to those that were rejected for short shots.

    The times are ``(start, end)`` pairs under the key ``cuts_s``. They come from the stored analysis, so no video is
    read, and only the blocks with such stretches are opened. A stretch stays unchanged if its analysis cannot be read
    or shows no cut, or if the dataset has only the best windows of each clip.

    Args:
        clips: The ledger rows of the stretches' clips, each with its ``part``.
    """
    stretches = list(stretches)

    # `_fills_shots` is False if only the best windows (the frame ranges that become samples) of each clip were taken.
    wanted_clip_ids = {
        stretch["clip_id"] for stretch in stretches if stretch["rule"] == SHORT_SHOT_RULE and config._fills_shots
    }
    rows_by_part: defaultdict[int, dict[str, _Row]] = defaultdict(dict)
    for row in clips:
        if row["clip_id"] in wanted_clip_ids:
            rows_by_part[row["part"]][row["clip_id"]] = row

    for part, rows in rows_by_part.items():
        with suppress(AnalysisError, UserError):  # The ledger's description then has to do.
            record = read_record(dataset, part)
            for clip_id, tables in read_clip_analyses(dataset, part, record, record.tables, rows).items():
                shots = list(_read_shots(rows[clip_id], tables, config))
                for index, stretch in enumerate(stretches):
                    if (stretch["clip_id"], stretch["rule"]) == (clip_id, SHORT_SHOT_RULE) and (
                        cuts := find_cuts(shots, [stretch])
                    ):
                        stretches[index] = {**stretch, CUT_TIMES_KEY: [cut.span_s for cut in cuts]}
    return stretches


def look_up_cut_times(dataset: Path, config: CurationConfig, stretch: _Row) -> _Row:
    """Look up the clip of one stretch in the ledger, and return the stretch as :func:`add_cut_times` extends it."""
    clips = ClipFinder(dataset, DatasetRecord.load(dataset), SCHEMA).find_rows([stretch["clip_id"]], "clip_id")
    return add_cut_times(dataset, config, [stretch], clips.to_pylist())[0]


def _read_shots(row: _Row, tables: ClipTables, config: CurationConfig) -> Iterator[Sequence[AnalysedLane]]:
    """Yield the lanes of each shot of a clip, rebuilt from its stored analysis.

    Within each part of the clip, this stops at the first shot that needs a result that was not stored.

    Args:
        row: The clip's ledger row.
        tables: The clip's stored analysis.
    """
    clip = Clip(**{name: row[name] for name in _CLIP_COLUMNS if name in row})
    stored_parts = list(iter_stored_results(tables, PARTS))

    # `source` identifies the bytes of the clip's file.
    for source, part in stored_parts:
        # A clip that as a whole is too short for a full sample may have a lower minimum length.
        clip_config = config._fit_to_take(part.statistics["duration_s"]) if len(stored_parts) == 1 else config
        clock = StepClock()

        # This reader has no models (the first None), no export frame rate (the second) and no video, so it raises
        # `NotAnalysed` for a result that is not stored.
        reader = SegmentReader(
            part, AnalysisStore(row["clip_id"], source, tables, footage=False), None, clip_config, clock, None
        )
        with suppress(NotAnalysed):
            yield from (
                shot.lanes
                for shot in SegmentAnalyser(clip, reader, _load_canonical_face(), clip_config, clock).analyse_shots()
            )
