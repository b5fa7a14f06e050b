"""Define the request of a takedown, and the description of what it will remove."""

import hashlib
import json
from collections import Counter
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field, replace
from pathlib import Path
from typing import Any

import numpy as np
import pyarrow as pa

from faceloom.duplicates.groups import get_entry_ids
from faceloom.host.messages.plural import pluralize
from faceloom.shards.side_tables.receipts import LinkedFile, Receipt
from faceloom.takedown.erasure.analysis import ClipIdsByBlock
from faceloom.takedown.erasure.decisions import RemainingDecisions
from faceloom.takedown.erasure.face_tracks import StoredFaceTrack
from faceloom.takedown.rows import mask_equal, mask_kept, qualify_names
from faceloom.takedown.search.doubts import DoubtfulTrack
from faceloom.takedown.search.gaps import SearchGap
from faceloom.takedown.search.people_shown import TrackSummary, summarise_face_track
from faceloom.takedown.survey import TakedownSurvey


@dataclass(frozen=True)
class Request:
    """What the user asks to take down. It is false if it names nothing.

    Sources and persons may be prefixed with their dataset, as ``DATASET/NAME``.

    Attributes:
        persons: Names from the user's list of videos, or people in ``people.parquet``, by id or name.
        same_person: Samples or videos, by id or source, whose people are removed wherever ``faceloom copies`` has found
            them.
        tracks: Ids of samples, each of which is removed with all samples of the same person in the same shot.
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
        """A hash by which a repetition of the request is recognised. It does not depend on the order of the names."""
        name_lists = [sorted(names) for names in (self.sources, self.persons, self.licences, self.same_person)]
        # Receipts store this hash, so it must not change: the list of tracks is part of it only if it is not empty.
        name_lists += [sorted(self.tracks)] if self.tracks else []
        return hashlib.sha256(json.dumps(name_lists).encode()).hexdigest()


@dataclass(frozen=True)
class DatasetFindings:
    """What a takedown will remove from one dataset, and what the user should know about the rest.

    Attributes:
        root: The dataset's folder.
        rows: The ledger rows to remove, with their ``part``, and with the reason in the column ``why``.
        survey: Says which of the dataset's files can be trusted without reading them.
    """

    root: Path
    rows: pa.Table
    other_tracks: int = 0
    """The number of tracks that stay in the sources which lose a single track."""
    tracks: tuple[TrackSummary, ...] = ()
    """All tracks, including those that stay, of the sources that were named or that lose a single track."""
    namesakes: tuple[str, ...] = ()
    """The sources that stay, because they only share their name with a video that is removed."""
    analysed: ClipIdsByBlock = field(default_factory=dict)
    """The entries that lose their stored analysis, including entries that stay in the ledger."""
    face_tracks: tuple[StoredFaceTrack, ...] = ()
    """The face tracks to remove: those in which the people were recognised, and, if they have no samples, the doubtful
    ones and the copies.
    """
    doubts: tuple[DoubtfulTrack, ...] = ()
    """The tracks that stay, but may show the removed people or have their voices."""
    unsearched: tuple[str, ...] = ()
    """Warnings about the footage that could not be searched, and may still show the people."""
    uncompared: tuple[str, ...] = ()
    """The sources with footage that has no signature, so that it was not compared in the search for copies."""
    reviewed: RemainingDecisions | None = None
    """What stays of the reviewers' decisions. It is None if there are none and the takedown adds none."""
    survey: TakedownSurvey | None = field(default=None, compare=False, repr=False)
    gaps: tuple[SearchGap, ...] = ()
    """The warnings of ``unsearched``, each with its sources and keys."""
    keys: frozenset[str] | None = None
    """The keys for this dataset's receipt. If None, those of :class:`Findings` are used."""
    runs: tuple[str, ...] = ()
    """The training runs that used the removed samples, for the receipt, as the names of their files in ``derivatives/``."""
    links: tuple[LinkedFile, ...] = ()
    """The symbolic and hard links through which a replaced file's old content may survive, for the receipt."""
    stray_blocks: Mapping[str, Sequence[int]] = field(default_factory=dict)
    """For each layer, the blocks that are deleted whole, because they may hold removed samples and cannot be rewritten
    without them (see ``erasure/layer_blocks.py``).
    """

    @property
    def decisions(self) -> int:
        """The number of reviewers' decisions that are removed or changed."""
        return 0 if self.reviewed is None else self.reviewed.count

    @property
    def changes(self) -> bool:
        """Whether any ledger row or face track is to be removed, or any doubtful track is to be newly kept out of
        training.
        """
        return bool(len(self.rows) or self.face_tracks or any(doubt.drop for doubt in self.doubts))

    @property
    def unsure(self) -> list[TrackSummary]:
        """The tracks that are removed although they may show somebody else, sorted by source and time."""
        tracks = (
            summarise_face_track(face_track)
            for face_track in self.face_tracks
            if face_track.track and not face_track.sure
        )
        return sorted(tracks, key=lambda track: (track.source, track.spans))

    @property
    def bare_face_tracks(self) -> list[TrackSummary]:
        """Summaries of the removed face tracks that have no samples."""
        return [summarise_face_track(face_track) for face_track in self.face_tracks if face_track.track is None]

    def with_gaps(self, gaps: Sequence[SearchGap]) -> "DatasetFindings":
        """Return a copy in which ``gaps`` are the footage that could not be searched."""
        return replace(self, unsearched=tuple(gap.warning for gap in gaps), gaps=tuple(gaps))

    def loses(self, track: TrackSummary) -> bool:
        """Return whether ``track`` is to be removed."""
        return bool(mask_equal(self.rows["track"], track.name).any())

    @property
    def clips(self) -> int:
        """The number of entries that lose a row. An entry counts once, however many of its samples are removed."""
        return len(get_entry_ids(self.rows).unique())

    @property
    def samples(self) -> int:
        """The number of samples to remove."""
        return int(np.count_nonzero(mask_kept(self.rows)))

    @property
    def shards(self) -> int:
        """The number of shards that hold samples to be removed, counting one per block."""
        return len(self.rows.filter(pa.array(mask_kept(self.rows)))["part"].unique())

    @property
    def analysed_clips(self) -> int:
        """The number of entries that lose their stored analysis."""
        return sum(map(len, self.analysed.values()))

    @property
    def sources(self) -> "list[FoundSource]":
        """The numbers of entries and samples to remove, for each source and reason."""
        rows = self.rows
        columns = qualify_names(rows, "source_key"), rows["why"], get_entry_ids(rows), rows["outcome"]
        clip_ids: dict[tuple[str, str], set[str]] = {}
        num_samples: Counter[tuple[str, str]] = Counter()
        for source, why, clip, outcome in zip(*(column.to_pylist() for column in columns), strict=True):
            clip_ids.setdefault((source, why), set()).add(clip)
            num_samples[source, why] += outcome == "kept"
        return [
            FoundSource(source, why, len(clip_ids[source, why]), num_samples[source, why]) for source, why in clip_ids
        ]

    def as_json(self) -> dict[str, Any]:
        """Return this dataset's findings as ``takedown --json`` prints them."""
        return {
            "dataset": str(self.root),
            "clips": self.clips,
            "samples": self.samples,
            "shards": self.shards,
            "analysed_clips": self.analysed_clips,
            "decisions": self.decisions,
            "other_tracks": self.other_tracks,
            "sources": [vars(source) for source in self.sources],
            "namesakes": self.namesakes,
            "tracks": [track.as_json() | {"removed": self.loses(track)} for track in self.tracks],
            "lanes_without_samples": [face_track.as_json() for face_track in self.bare_face_tracks],
            "unsure": [track.as_json() for track in self.unsure],
            "doubtful": [doubt.track.as_json() | {"why": doubt.reason} for doubt in self.doubts],
            "uncompared": self.uncompared,
            "unsearched": self.unsearched,
            "unsearched_sources": sorted({source for gap in self.gaps for source in gap.sources}),
        }


@dataclass(frozen=True)
class FoundSource:
    """The numbers of entries and samples that are removed from one source for one reason, which is given in ``why``."""

    source: str
    why: str
    clips: int
    samples: int

    def __str__(self) -> str:
        return (
            f"{self.source} ({self.why}): {pluralize(self.clips, 'manifest entry', 'manifest entries')}, "
            f"{pluralize(self.samples, 'sample')}"
        )


@dataclass(frozen=True)
class Findings:
    """What a request concerns in all datasets.

    Attributes:
        found: One entry per dataset.
        keys: The receipt keys that keep the footage out of the datasets.
    """

    request: Request
    found: tuple[DatasetFindings, ...]
    keys: frozenset[str]
    done: tuple[Receipt, ...]
    """The receipts of the same request, which exist if it was carried out before or was interrupted. For an empty
    request, these are all receipts of the datasets that the user has named.
    """
    keys_without_checksums: frozenset[str] = frozenset()
    """Those of ``keys`` that stand for videos whose checksums are unknown."""
    requested_keys: frozenset[str] | None = None
    """The value of ``Receipt.requested_keys``."""
