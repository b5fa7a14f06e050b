"""Get the landmarks, blendshapes and head pose for the duration of an exported clip, from the start of its sample.

They come from the sample itself. If the clip is longer than the sample, they come from the stored analysis.
"""

from collections.abc import Callable, Mapping
from functools import cache, lru_cache
from pathlib import Path
from typing import Any

import numpy as np
import pyarrow as pa

from faceloom.captions.measured import FaceMotion
from faceloom.curation.analysis.store.cache import read_cell
from faceloom.landmarks.stored import has_pose_as_seen, refit_rotations
from faceloom.shards.side_tables.analysis import AnalysisError, BlockAnalysis, VideoTables

_TIME_TOLERANCE_S = 0.001
_MAX_LANDMARK_OFFSET = 0.01
"""A track shows the sample's face if their first landmarks differ by less than this on average, as a fraction of the
frame.
"""
_FRAME_SHAPES = {"points": (478, 3), "blendshapes": (52,), "pose": (4, 4)}
"""The shape of each array of a track, per frame."""


def find_motion(fields: Mapping[str, Any], seconds: float, fetch_analysis: Callable[[], VideoTables]) -> FaceMotion:
    """Return the face's motion during the first ``seconds`` from the start of a sample.

    If that is longer than the sample and no stored track covers more, only the sample's own frames are returned.

    Args:
        fields: The sample's decoded fields.
        fetch_analysis: Returns the stored analysis of the sample's video. It is called only if the sample is too short.
    """
    meta = fields["meta.json"]
    sample_motion = FaceMotion.from_fields(fields.__getitem__)

    # `pts_s` has the time of each frame in the source video, and `n_valid` is the number of frames before the padding.
    times_s = np.array(meta["pts_s"][: meta["n_valid"]])
    end_s = times_s[0] + seconds + _TIME_TOLERANCE_S
    if end_s < times_s[-1] + 1 / sample_motion.fps:
        return sample_motion.first(int((times_s <= end_s).sum()))

    # The clip goes on after the sample, so look for the track that starts with the same face.
    source_size = np.array(meta["source_wh"])
    first_points_px = sample_motion.points_px[0]
    tracks = fetch_analysis().get("tracks", ())

    # A track's points are fractions of the source frame. Its frames without a pose are skipped, and it helps only if it
    # has more frames in the span than the sample.
    for track in (_read_track(tracks, row) for row in range(len(tracks))):
        is_in_span = (times_s[0] - _TIME_TOLERANCE_S <= track["times_s"]) & (track["times_s"] <= end_s)
        is_in_span &= np.isfinite(track["pose"]).all(axis=(1, 2))
        if is_in_span.sum() > len(times_s):
            points = track["points"][is_in_span][..., :2]
            if np.abs(points[0] - first_points_px / source_size).mean() < _MAX_LANDMARK_OFFSET:
                blendshapes, pose = (track[name][is_in_span].astype(np.float64) for name in ("blendshapes", "pose"))
                if not has_pose_as_seen(meta):
                    pose = refit_rotations(pose, track["points"][is_in_span], meta["source_wh"]).astype(np.float64)
                return FaceMotion(points * source_size, blendshapes, pose, sample_motion.fps)
    return sample_motion


def open_analysis(root: Path, block_number: int) -> Callable[[str], VideoTables]:
    """Return a function that maps the id of a manifest entry to its stored analysis.

    Nothing is read until that function is called. Its result is empty if the block's analysis cannot be opened.

    Args:
        block_number: The number of the block that holds the entries.
    """

    @cache
    def load() -> BlockAnalysis | None:
        try:
            return BlockAnalysis(root, block_number)
        except AnalysisError:  # The analysis is optional, so a missing or damaged one is no error.
            return None

    return lru_cache(maxsize=1)(lambda clip_id: block.read_clip_tables(clip_id) if (block := load()) else {})


def _read_track(table: pa.Table, row: int) -> dict[str, np.ndarray]:
    """Return the times, landmarks, blendshapes and poses of one stored track, with frames along the first axis."""
    shapes = {"times_s": (), **_FRAME_SHAPES}
    return {name: read_cell(table[name][row]).reshape(-1, *shape) for name, shape in shapes.items()}
