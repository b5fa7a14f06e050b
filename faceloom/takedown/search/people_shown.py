"""Describe tracks by their time and position, so that a user can tell which of several people in a video to take down.

The times and face boxes come from the stretches in the ledger.
"""

from collections import defaultdict
from collections.abc import Collection, Iterator
from dataclasses import dataclass
from pathlib import Path
from statistics import fmean
from typing import Any

import pyarrow.compute as pc
import pyarrow.parquet as pq

from faceloom.shards.dataset import ledger_path
from faceloom.storage.whole_files import parquet_sources
from faceloom.takedown.erasure.face_tracks import StoredFaceTrack

_COLUMNS = ["clip_id", "dataset", "source_key", "outcome", "track", "stretches"]
_HORIZONTAL_WORDS = ("left", "middle", "right")
_VERTICAL_WORDS = ("top", "", "bottom")
_MIDDLE_BOUNDS = (0.42, 0.58), (0.28, 0.6)
"""The bounds of the frame's middle in x and in y, as fractions of the frame. Those in y are shifted upwards, because a
face that has the frame to itself is above the centre.
"""


@dataclass(frozen=True)
class TrackSummary:
    """When and where one person is seen in one shot.

    Attributes:
        name: The track's id, or an empty string for a face track without samples.
        spans: The start and end in seconds of each sample, or of the whole face track.
        centre: The x and y of the face's centre as fractions of the frame, or None if they are unknown.
    """

    name: str
    source: tuple[str, str]
    """The video's ``dataset`` (its corpus) and ``source_key``."""
    spans: tuple[tuple[float, float], ...]
    centre: tuple[float, float] | None

    @property
    def place(self) -> str:
        """The position of the face in the frame in words, such as ``top left``, or an empty string if it is unknown."""
        if self.centre is None:
            return ""
        x, y = (sum(value > edge for edge in edges) for value, edges in zip(self.centre, _MIDDLE_BOUNDS, strict=True))
        return f"{_VERTICAL_WORDS[y]} {_HORIZONTAL_WORDS[x]}".strip()

    def as_json(self) -> dict[str, Any]:
        """Return the summary as ``takedown --json`` prints it."""
        return {"track": self.name or None, "source": "/".join(self.source), "place": self.place, "spans_s": self.spans}


def summarise_face_track(face_track: StoredFaceTrack) -> TrackSummary:
    """Summarise a face track, with its whole duration as one span. The summary's name is empty if the face track has no
    samples.
    """
    centre = (
        ((face_track.face[0] + face_track.face[2]) / 2, (face_track.face[1] + face_track.face[3]) / 2)
        if face_track.face
        else None
    )
    return TrackSummary(
        face_track.track or "",
        (face_track.dataset, face_track.source_key),
        ((face_track.t0_s, face_track.t1_s),),
        centre,
    )


def list_source_tracks(root: Path, blocks: Collection[int], sources: Collection[tuple[str, str]]) -> list[TrackSummary]:
    """Return the tracks that ``sources`` have in the given ``blocks``, sorted by source, start time and position.

    The list is empty for a dataset without stretches.

    Args:
        sources: Pairs of a ``dataset`` and a ``source_key``.
    """
    stretches_by_track: dict[tuple[tuple[str, str], str], list[dict[str, Any]]] = defaultdict(list)
    for source, track, stretch in _iter_kept_stretches(root, blocks, sources):
        stretches_by_track[source, track].append(stretch)
    tracks = []
    for (source, name), stretches in stretches_by_track.items():
        faces = [stretch["face"] for stretch in stretches if stretch["face"]]
        x, y = ([(face[axis] + face[axis + 2]) / 2 for face in faces] for axis in (0, 1))
        spans = tuple(sorted((stretch["t0_s"], stretch["t1_s"]) for stretch in stretches))
        tracks.append(TrackSummary(name, source, spans, (fmean(x), fmean(y)) if faces else None))
    return sorted(tracks, key=lambda track: (track.source, track.spans[0][0], track.centre or ()))


def _iter_kept_stretches(
    root: Path, blocks: Collection[int], sources: Collection[tuple[str, str]]
) -> Iterator[tuple[tuple[str, str], str, dict[str, Any]]]:
    """Yield the source, the track id and the stretch for each stretch of ``sources`` that became a kept sample."""
    source_keys = [key for _, key in sources]
    for _, fragment in parquet_sources([ledger_path(root, block) for block in sorted(blocks)]):
        with pq.ParquetFile(fragment) as file:
            if not set(_COLUMNS) <= set(file.schema_arrow.names):
                continue
            rows = file.read(columns=_COLUMNS).filter(pc.field("source_key").isin(source_keys)).to_pylist()
        track_by_sample = {row["clip_id"]: row["track"] for row in rows if row["outcome"] == "kept"}
        for row in rows:
            if (source := (row["dataset"], row["source_key"])) in sources:
                for stretch in row["stretches"] or ():
                    if track := track_by_sample.get(stretch["sample"]):
                        yield source, track, stretch
