"""Describes the tracks of sources by time and place, so that a user can tell which of several people to take down."""

from collections import defaultdict
from collections.abc import Collection, Iterator
from dataclasses import dataclass
from pathlib import Path
from statistics import fmean
from typing import Any

import pyarrow.compute as pc
import pyarrow.parquet as pq

from faceloom._takedown.lanes import StoredLane
from faceloom.shards.dataset import ledger_path
from faceloom.storage._whole_files import parquet_sources

_COLUMNS = ["clip_id", "dataset", "source_key", "outcome", "track", "stretches"]
_BESIDE = ("left", "middle", "right")
_ABOVE = ("top", "", "bottom")
_EDGES = (0.42, 0.58), (0.28, 0.6)
"""Of the middle, in x and y. A face in a picture of its own is above the centre."""


@dataclass(frozen=True)
class TrackSummary:
    """One person in one shot. ``spans`` are start and end of each sample in s, and ``centre`` is that of the face.

    x and y of the centre are shares of the frame.
    """

    name: str
    source: tuple[str, str]
    """Corpus and source key."""
    spans: tuple[tuple[float, float], ...]
    centre: tuple[float, float] | None

    @property
    def place(self) -> str:
        """Where the face is in the picture, such as ``top left``; empty if that is not known."""
        if self.centre is None:
            return ""
        x, y = (sum(value > edge for edge in edges) for value, edges in zip(self.centre, _EDGES, strict=True))
        return f"{_ABOVE[y]} {_BESIDE[x]}".strip()

    def as_json(self) -> dict[str, Any]:
        """What ``--json`` prints."""
        return {"track": self.name or None, "source": "/".join(self.source), "place": self.place, "spans_s": self.spans}


def lane_to_track(lane: StoredLane) -> TrackSummary:
    """``lane`` with all its time as one span. Without samples, it has no name."""
    centre = ((lane.face[0] + lane.face[2]) / 2, (lane.face[1] + lane.face[3]) / 2) if lane.face else None
    return TrackSummary(lane.track or "", (lane.dataset, lane.source_key), ((lane.t0_s, lane.t1_s),), centre)


def list_source_tracks(root: Path, parts: Collection[int], sources: Collection[tuple[str, str]]) -> list[TrackSummary]:
    """The tracks with samples that ``sources`` have in these ``parts``, by source, time and place.

    There are none in a dataset without stretches.
    """
    found: dict[tuple[tuple[str, str], str], list[dict[str, Any]]] = defaultdict(list)
    for source, track, stretch in _kept_stretches(root, parts, sources):
        found[source, track].append(stretch)
    tracks = []
    for (source, name), stretches in found.items():
        faces = [each["face"] for each in stretches if each["face"]]
        x, y = ([(face[axis] + face[axis + 2]) / 2 for face in faces] for axis in (0, 1))
        spans = tuple(sorted((each["t0_s"], each["t1_s"]) for each in stretches))
        tracks.append(TrackSummary(name, source, spans, (fmean(x), fmean(y)) if faces else None))
    return sorted(tracks, key=lambda track: (track.source, track.spans[0][0], track.centre or ()))


def _kept_stretches(
    root: Path, parts: Collection[int], sources: Collection[tuple[str, str]]
) -> Iterator[tuple[tuple[str, str], str, dict[str, Any]]]:
    keys = [key for _, key in sources]
    for _, fragment in parquet_sources([ledger_path(root, part) for part in sorted(parts)]):
        with pq.ParquetFile(fragment) as file:
            if not set(_COLUMNS) <= set(file.schema_arrow.names):
                continue
            rows = file.read(columns=_COLUMNS).filter(pc.field("source_key").isin(keys)).to_pylist()
        tracks = {row["clip_id"]: row["track"] for row in rows if row["outcome"] == "kept"}
        for row in rows:
            if (source := (row["dataset"], row["source_key"])) in sources:
                for stretch in row["stretches"] or ():
                    if track := tracks.get(stretch["sample"]):
                        yield source, track, stretch
