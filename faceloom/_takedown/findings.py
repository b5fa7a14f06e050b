"""What a takedown is asked to remove, and what it has found."""

import hashlib
import json
from collections import Counter
from collections.abc import Sequence
from dataclasses import dataclass, field, replace
from pathlib import Path
from typing import Any

import numpy as np
import pyarrow as pa

from faceloom._takedown.analysis import ClipIdsByBlock
from faceloom._takedown.decisions import RemainingDecisions
from faceloom._takedown.doubts import DoubtfulTrack
from faceloom._takedown.lanes import StoredLane
from faceloom._takedown.people_shown import TrackSummary, lane_to_track
from faceloom._takedown.rows import mask_equal, mask_kept, qualify_names
from faceloom._takedown.survey import TakedownSurvey
from faceloom._takedown.unsearched import SearchGap
from faceloom.host._plural import pluralize
from faceloom.managing.relations import clip_of
from faceloom.shards._side_tables.receipts import Receipt


@dataclass(frozen=True)
class Request:
    """What is to be taken down. Sources and persons may be named with their dataset before them: ``DATASET/NAME``.

    ``persons`` are names of the user's list, or ids of ``people.parquet``.
    ``same_person`` are clips, by id or source, of people who are to be removed wherever ``faceloom copies`` found them.
    ``tracks`` are samples, by id, that go with all samples of the same person in the same shot.
    """

    sources: tuple[str, ...] = ()
    persons: tuple[str, ...] = ()
    licences: tuple[str, ...] = ()
    same_person: tuple[str, ...] = ()
    tracks: tuple[str, ...] = ()

    def __bool__(self) -> bool:
        return any((self.sources, self.persons, self.licences, self.same_person, self.tracks))

    @property
    def digest(self) -> str:
        """A hash by which the same request is recognised."""
        asked = [sorted(names) for names in (self.sources, self.persons, self.licences, self.same_person)]
        asked += [sorted(self.tracks)] if self.tracks else []  # receipts of released versions have hashes without them
        return hashlib.sha256(json.dumps(asked).encode()).hexdigest()


@dataclass(frozen=True)
class Found:
    """What is to be removed from one dataset: ``rows`` of its ledger, with ``part`` and the reason ``why``."""

    root: Path
    rows: pa.Table
    other_tracks: int = 0
    """How many tracks with samples stay in the sources that lose only some."""
    tracks: tuple[TrackSummary, ...] = ()
    """The tracks with samples, also those that stay, of the sources that were named or that lose a track."""
    shares_audio: bool = False
    """Whether samples stay in a source from which a person goes. Their audio may have the person's voice."""
    analysed: ClipIdsByBlock = field(default_factory=dict)
    """The clips that lose their stored analysis, also those that stay."""
    lanes: tuple[StoredLane, ...] = ()
    """The lanes in which the people were recognised, and the doubtful ones without samples."""
    doubts: tuple[DoubtfulTrack, ...] = ()
    """The tracks that stay, but may show the people."""
    unsearched: tuple[str, ...] = ()
    """Where the people may be without having been found, in words."""
    reviewed: RemainingDecisions | None = None
    """What stays of the decisions of reviewers, if there are any."""
    survey: TakedownSurvey | None = field(default=None, compare=False, repr=False)
    _gaps: tuple[SearchGap, ...] = ()
    """``unsearched``, with its sources."""
    _keys: frozenset[str] | None = None
    _runs: tuple[str, ...] = ()
    """These two are for its receipt."""

    @property
    def decisions(self) -> int:
        """Number of decisions that go, or lose some of their places."""
        return 0 if self.reviewed is None else self.reviewed.count

    @property
    def changes(self) -> bool:
        """Whether anything of the ledger is to be removed, or to be kept out of training."""
        return bool(len(self.rows) or self.lanes or any(each.drop for each in self.doubts))

    @property
    def _unsure(self) -> list[TrackSummary]:
        """The tracks that go, although they may show somebody else."""
        tracks = (lane_to_track(lane) for lane in self.lanes if lane.track and not lane.sure)
        return sorted(tracks, key=lambda each: (each.source, each.spans))

    @property
    def bare_lanes(self) -> list[TrackSummary]:
        """Those of the lanes that have no samples."""
        return [lane_to_track(lane) for lane in self.lanes if lane.track is None]

    def _with_gaps(self, gaps: Sequence[SearchGap]) -> "Found":
        return replace(self, unsearched=tuple(gap.warning for gap in gaps), _gaps=tuple(gaps))

    def loses(self, track: TrackSummary) -> bool:
        """Whether ``track`` is to be removed."""
        return bool(mask_equal(self.rows["track"], track.name).any())

    @property
    def clips(self) -> int:
        """Number of clips; further windows do not count."""
        return len(clip_of(self.rows).unique())

    @property
    def samples(self) -> int:
        """Number of samples."""
        return int(np.count_nonzero(mask_kept(self.rows)))

    @property
    def shards(self) -> int:
        """Number of shards that hold samples to be removed."""
        return len(self.rows.filter(pa.array(mask_kept(self.rows)))["part"].unique())

    @property
    def analysed_clips(self) -> int:
        """Number of clips that lose their stored analysis."""
        return sum(map(len, self.analysed.values()))

    @property
    def sources(self) -> "list[FoundSource]":
        """What is to be removed of each source."""
        rows = self.rows
        columns = qualify_names(rows, "source_key"), rows["why"], clip_of(rows), rows["outcome"]
        clips: dict[tuple[str, str], set[str]] = {}
        samples: Counter[tuple[str, str]] = Counter()
        for name, why, clip, outcome in zip(*(column.to_pylist() for column in columns), strict=True):
            clips.setdefault((name, why), set()).add(clip)
            samples[name, why] += outcome == "kept"
        return [FoundSource(name, why, len(clips[name, why]), samples[name, why]) for name, why in clips]

    def as_json(self) -> dict[str, Any]:
        """What ``--json`` prints."""
        return {
            "dataset": str(self.root),
            "clips": self.clips,
            "samples": self.samples,
            "shards": self.shards,
            "analysed_clips": self.analysed_clips,
            "decisions": self.decisions,
            "other_tracks": self.other_tracks,
            "sources": [vars(source) for source in self.sources],
            "tracks": [each.as_json() | {"removed": self.loses(each)} for each in self.tracks],
            "lanes_without_samples": [each.as_json() for each in self.bare_lanes],
            "unsure": [each.as_json() for each in self._unsure],
            "doubtful": [each.track.as_json() | {"why": each.why} for each in self.doubts],
            "unsearched": self.unsearched,
            "unsearched_sources": sorted({source for gap in self._gaps for source in gap.sources}),
        }


@dataclass(frozen=True)
class FoundSource:
    """What is to be removed of one source for one reason: numbers of clips and samples."""

    source: str
    why: str
    clips: int
    samples: int

    def __str__(self) -> str:
        return f"{self.source} ({self.why}): {pluralize(self.clips, 'clip')}, {pluralize(self.samples, 'sample')}"


@dataclass(frozen=True)
class Findings:
    """What a request concerns in all datasets, and the keys that keep it out of them."""

    request: Request
    found: tuple[Found, ...]
    keys: frozenset[str]
    done: tuple[Receipt, ...]
    """Receipts of the same request: it was carried out before, or was interrupted."""
