"""Where the cuts are that left no room for a sample. The ledger joins short shots into one stretch, and so lacks them."""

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

_ROUNDING_S = 0.002
_Row = Mapping[str, Any]
_Shots = Sequence[Sequence[AnalysedLane]]
"""The lanes of each shot."""


class ShotBoundary(NamedTuple):
    """A cut or transition between two analysed frames of ``part``, at the positions ``before`` and ``after``."""

    part: SourceSegment
    before: int
    after: int

    def frame_time_s(self, at: int) -> float:
        """The time of the frame at position ``at``, counted from the source's first."""
        return round(float(self.part.sampling.times_s[at] - self.part.probed.pts_s[0]), 6)

    @property
    def span_s(self) -> tuple[float, float]:
        """When it begins and ends; the same for a cut, which may have one mixed frame."""
        t0_s = self.frame_time_s(self.before + 1)
        return t0_s, t0_s if self.after - self.before <= 2 else self.frame_time_s(self.after)


def find_cuts(shots: _Shots, stretches: Sequence[_Row]) -> list[ShotBoundary]:
    """The cuts in these ``stretches`` and at their ends, in the order of time. Jump cuts count for their own lane."""
    starts: dict[int, tuple[SourceSegment, np.ndarray]] = {}
    numbers = {each["lane"] for each in stretches}
    for lanes in shots:
        part = lanes[0].part
        times_s = lanes[0].part.sampling.times_s
        _, own = starts.setdefault(id(part), (part, np.zeros(len(times_s), bool)))
        firsts = times_s.searchsorted([lane.sampling.times_s[0] for lane in lanes])
        own[firsts.min()] = True
        for lane, first in zip(lanes, firsts, strict=True):
            if lane.followed and lane.number in numbers:
                own[first + 1 : first + len(lane.sampling.times_s)] |= lane.followed.track.starts[1:]
    # Each frame of a transition begins a shot, and so does a part's first frame.
    cuts = [
        ShotBoundary(part, int(start), int(stop)) for part, own in starts.values() for start, stop in runs_of(own[1:])
    ]
    spans = [(each["t0_s"] - _ROUNDING_S, each["t1_s"] + _ROUNDING_S) for each in stretches]
    near = {
        cut.span_s: cut
        for cut in cuts
        if any(t0_s <= cut.frame_time_s(cut.after) and cut.frame_time_s(cut.before + 1) <= t1_s for t0_s, t1_s in spans)
    }
    return [near[span_s] for span_s in sorted(near)]


def add_cut_times(
    dataset: Path, config: CurationConfig, stretches: Iterable[_Row], clips: Iterable[_Row]
) -> list[_Row]:
    """The ``stretches``. A stretch of too short shots gains ``cuts_s`` if the stored analysis can be read.

    ``clips`` are their rows of the ledger, each with its ``part``. Reads no video, and only the blocks that it needs.
    """
    stretches = list(stretches)
    wanted = {each["clip_id"] for each in stretches if each["rule"] == SHORT_SHOT_RULE and config._fills_shots}
    by_part: defaultdict[int, dict[str, _Row]] = defaultdict(dict)
    for row in clips:
        if row["clip_id"] in wanted:
            by_part[row["part"]][row["clip_id"]] = row
    for part, rows in by_part.items():
        with suppress(AnalysisError, UserError):  # the ledger's own words remain
            record = read_record(dataset, part)
            for clip_id, tables in read_clip_analyses(dataset, part, record, record.tables, rows).items():
                shots = list(_read_shots(rows[clip_id], tables, config))
                for at, each in enumerate(stretches):
                    if (each["clip_id"], each["rule"]) == (clip_id, SHORT_SHOT_RULE) and (
                        cuts := find_cuts(shots, [each])
                    ):
                        stretches[at] = {**each, CUT_TIMES_KEY: [cut.span_s for cut in cuts]}
    return stretches


def look_up_cut_times(dataset: Path, config: CurationConfig, stretch: _Row) -> _Row:
    """As :func:`add_cut_times`, for one ``stretch`` whose clip must first be found."""
    clips = ClipFinder(dataset, DatasetRecord.load(dataset), SCHEMA).find_rows([stretch["clip_id"]], "clip_id")
    return add_cut_times(dataset, config, [stretch], clips.to_pylist())[0]


def _read_shots(row: _Row, tables: ClipTables, config: CurationConfig) -> Iterator[Sequence[AnalysedLane]]:
    clip = Clip(**{name: row[name] for name in _CLIP_COLUMNS if name in row})
    stored = list(iter_stored_results(tables, PARTS))
    for source, part in stored:
        own, clock = config._fit_to_take(part.statistics["duration_s"]) if len(stored) == 1 else config, StepClock()
        footage = SegmentReader(
            part, AnalysisStore(row["clip_id"], source, tables, footage=False), None, own, clock, None
        )
        with suppress(NotAnalysed):
            yield from (
                shot.lanes
                for shot in SegmentAnalyser(clip, footage, _load_canonical_face(), own, clock).analyse_shots()
            )
