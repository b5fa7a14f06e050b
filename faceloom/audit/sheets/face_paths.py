"""Look up where a person's face is at a given time, so that a box or a portrait matches the frame that is shown.

A stretch stores only its face track's median box, which misses a person who moves. The boxes here come from the face
detections in the stored analysis, so no video is read.

Times count from the source's first frame, and boxes are ``(x0, y0, x1, y1)`` as fractions of the frame.
"""

from collections import defaultdict
from collections.abc import Iterable, Sequence
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path

import numpy as np

from faceloom.audit.cuts import read_shots
from faceloom.audit.prediction.block import CLIP_COLUMNS
from faceloom.curation.analysis.face_tracks import AnalysedFaceTrack, list_detections
from faceloom.curation.analysis.store.stored_rows import read_video_analyses
from faceloom.curation.config import CurationConfig
from faceloom.curation.stored_settings import recorded_config
from faceloom.errors import UserError
from faceloom.record_types import Row
from faceloom.shards.contents.ledger_table import LedgerTable
from faceloom.shards.dataset import DatasetRecord
from faceloom.shards.side_tables.analysis import AnalysisError, read_record

_MAX_INTERPOLATED_GAP_S = 1.4
"""The box is interpolated between two detections that are at most this far apart. Footage with only small faces is
sampled as rarely as every 4/3 s. Over a longer gap, the face counts as lost.
"""
_MAX_HOLD_S = 0.1
"""How long a detection's box stays valid where there is no other one to interpolate with. The face may move fast."""
_FACE_TOLERANCE = 0.002
"""The tolerance for comparing median boxes, which the ledger stores rounded."""
_UNNEEDED_TABLES = ("tracks", "measures")
"""The large tables of the analysis that only tracking and filtering read. Finding the shots needs most others."""


@dataclass(frozen=True)
class FacePath:
    """The positions of one face track's face over time.

    Attributes:
        face: The face track's median box, which identifies it together with its time span.
        span_s: The start and end of the face track.
        times_s: The ascending times at which the face was detected, ``[N]``.
        boxes: The box at each of these times, ``[N, 4]``.
    """

    face: tuple[float, ...]
    span_s: tuple[float, float]
    times_s: np.ndarray
    boxes: np.ndarray

    @classmethod
    def from_face_track(cls, face_track: AnalysedFaceTrack) -> "FacePath | None":
        """Return the path of a face track's face, or None if the face track has no detected face."""
        detections = list_detections(face_track.census) if face_track.census else face_track.detections
        if face_track.face is None or not detections:
            return None
        times_s, boxes = map(np.array, zip(*detections, strict=True))
        span_s = face_track.frame_time_s(0), face_track.frame_time_s(len(face_track.sampling.times_s))
        return cls(face_track.face, span_s, times_s - face_track.segment.probed.pts_s[0], boxes)

    def locate_face(self, time_s: float) -> tuple[float, ...] | None:
        """Return the face's box at a time, or None if the face was not detected around then."""
        after = int(np.searchsorted(self.times_s, time_s))
        if 0 < after < len(self.times_s) and self.times_s[after] - self.times_s[after - 1] <= _MAX_INTERPOLATED_GAP_S:
            return tuple(float(np.interp(time_s, self.times_s, coordinates)) for coordinates in self.boxes.T)
        nearest = np.abs(self.times_s - time_s).argmin()
        return tuple(self.boxes[nearest].tolist()) if abs(self.times_s[nearest] - time_s) <= _MAX_HOLD_S else None

    def find_visible_span(self, t0_s: float, t1_s: float) -> tuple[float, float] | None:
        """Return the longest part of a time span in which :meth:`locate_face` has a box, or None if there is none."""
        runs = np.split(self.times_s, np.flatnonzero(np.diff(self.times_s) > _MAX_INTERPOLATED_GAP_S) + 1)
        spans = ((max(t0_s, float(run[0]) - _MAX_HOLD_S), min(t1_s, float(run[-1]) + _MAX_HOLD_S)) for run in runs)
        start_s, end_s = max(spans, key=lambda span: span[1] - span[0])
        return (start_s, end_s) if start_s < end_s else None


def read_face_paths(dataset: Path, config: CurationConfig, clips: Iterable[Row]) -> dict[str, list[FacePath]]:
    """Return the paths of all faces in some videos, by ``clip_id``. A video whose analysis cannot be read is omitted.

    The landmarks are not restored, which would take most of the time.

    Args:
        clips: The videos' ledger rows, each with its ``part``, the number of the block that holds it.
    """
    rows_by_block: defaultdict[int, dict[str, Row]] = defaultdict(dict)
    for row in clips:
        rows_by_block[row["part"]][row["clip_id"]] = row

    paths_by_video = {}
    for block, rows in rows_by_block.items():
        with suppress(AnalysisError, UserError):
            record = read_record(dataset, block)
            names = [name for name in record.tables if name not in _UNNEEDED_TABLES]
            for clip_id, tables in read_video_analyses(dataset, block, record, names, rows).items():
                shots = read_shots(rows[clip_id], tables, config, with_tracks=False)
                paths_by_video[clip_id] = [
                    path
                    for face_tracks in shots
                    for face_track in face_tracks
                    if (path := FacePath.from_face_track(face_track))
                ]
    return paths_by_video


def look_up_face_paths(dataset: Path, block: int, clip_id: str) -> list[FacePath]:
    """Return the paths of all faces in one video of the block ``block``, or nothing if they cannot be read."""
    with suppress(UserError, KeyError):
        config = recorded_config(DatasetRecord.load(dataset).config)
        row = LedgerTable(dataset, [block]).find([clip_id], CLIP_COLUMNS)[clip_id]
        return read_face_paths(dataset, config, [{**row, "clip_id": clip_id, "part": block}])[clip_id]
    return []


def match_face_path(paths: Iterable[FacePath], face: Sequence[float] | None, time_s: float) -> FacePath | None:
    """Return the path of the face track that has the median box ``face`` and contains ``time_s``, or None."""
    return next(
        (
            path
            for path in paths
            if face and path.span_s[0] <= time_s < path.span_s[1] and np.allclose(path.face, face, atol=_FACE_TOLERANCE)
        ),
        None,
    )
