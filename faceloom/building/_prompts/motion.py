"""The face in a clip: from its sample and, where the clip is longer than that, from the stored analysis."""

from collections.abc import Callable, Mapping
from functools import cache, lru_cache
from pathlib import Path
from typing import Any

import numpy as np
import pyarrow as pa

from faceloom.curation._analyse.store import read_cell
from faceloom.managing.captions.measured import _FaceMotion
from faceloom.shards._side_tables.analysis import AnalysisError, BlockAnalysis, ClipTables

_SAME_S = 0.001
_SAME_FACE = 0.01
"""How far a sample's landmarks may be from those of its track, as a share of the frame."""
_SHAPES = {"points": (478, 3), "blendshapes": (52,), "pose": (4, 4)}


def find_motion(fields: Mapping[str, Any], seconds: float, fetch_analysis: Callable[[], ClipTables]) -> _FaceMotion:
    """The first ``seconds`` from the start of a sample, as far as it and the analysis of its clip know them."""
    meta = fields["meta.json"]
    own = _FaceMotion.from_fields(fields.__getitem__)
    times_s = np.array(meta["pts_s"][: meta["n_valid"]])
    end_s = times_s[0] + seconds + _SAME_S
    if end_s < times_s[-1] + 1 / own.fps:
        return own.first(int((times_s <= end_s).sum()))
    size = np.array(meta["source_wh"])
    face = own.points_px[0]
    tracks = fetch_analysis().get("tracks", ())
    for track in (_arrays(tracks, row) for row in range(len(tracks))):
        inside = (times_s[0] - _SAME_S <= track["times_s"]) & (track["times_s"] <= end_s)
        inside &= np.isfinite(track["pose"]).all(axis=(1, 2))
        if inside.sum() > len(times_s):
            points = track["points"][inside][..., :2]
            if np.abs(points[0] - face / size).mean() < _SAME_FACE:
                blendshapes, pose = (track[name][inside].astype(np.float64) for name in ("blendshapes", "pose"))
                return _FaceMotion(points * size, blendshapes, pose, own.fps)
    return own


def open_analysis(root: Path, part: int) -> Callable[[str], ClipTables]:
    """A function that gives the stored analysis of a clip of ``part``. Nothing is read until it is called."""

    @cache
    def load() -> BlockAnalysis | None:
        try:
            return BlockAnalysis(root, part)
        except AnalysisError:  # a dataset works without it
            return None

    return lru_cache(maxsize=1)(lambda clip_id: block.read_clip_tables(clip_id) if (block := load()) else {})


def _arrays(table: pa.Table, row: int) -> dict[str, np.ndarray]:
    shapes = {"times_s": (), **_SHAPES}
    return {name: read_cell(table[name][row]).reshape(-1, *shape) for name, shape in shapes.items()}
