"""Find the rejections that the panel of a split screen has caused.

The ledger does not record panels, so the stored analysis is consulted.
"""

from collections.abc import Sequence
from pathlib import Path

import numpy as np

from faceloom.audit.cuts import read_shots
from faceloom.curation.accounting.words import PANEL_KEY, PANEL_RULES, SEAM_KEY
from faceloom.curation.analysis.face_tracks import AnalysedFaceTrack
from faceloom.curation.analysis.store.stored_rows import read_video_analyses
from faceloom.curation.config import CurationConfig
from faceloom.curation.crop.neighbours import boxes_to_array
from faceloom.errors import UserError
from faceloom.record_types import Row
from faceloom.shards.side_tables.analysis import AnalysisError, read_record

_SIDES = ("left", "top", "right", "bottom")


def add_panels(dataset: Path, block: int, config: CurationConfig, stretches: Sequence[Row], video: Row) -> list[Row]:
    """Return a video's stretches, with the person's panel added to those that were rejected for their framing.

    The panel is under the key ``panel_xywh``. If the face was rejected for leaving the image, and reaches over a seam,
    ``seam`` names that side of the panel. Nothing is added if the stored analysis cannot be read.

    Args:
        block: The number of the dataset's block that holds the video.
        video: The video's ledger row.
    """
    try:
        record = read_record(dataset, block)
        tables = read_video_analyses(dataset, block, record, record.tables, [video["clip_id"]])[video["clip_id"]]
    except AnalysisError, UserError, KeyError:
        return list(stretches)
    face_tracks = [
        face_track
        for shot in read_shots(video, tables, config, with_tracks=False)
        for face_track in shot
        if face_track.panel
    ]

    def add_panel(stretch: Row) -> Row:
        for face_track in face_tracks if stretch["rule"] in PANEL_RULES else ():
            # Face tracks are timed on the file's clock, whereas stretches count from the source's first frame.
            t0_s, t1_s = np.add([stretch["t0_s"], stretch["t1_s"]], face_track.segment.probed.pts_s[0])
            is_during = face_track.sampling.times_s[0] <= (t0_s + t1_s) / 2 < face_track.end_s
            if is_during and face_track.number == stretch["lane"]:
                # A window that begins in the stretch may have failed because of frames after it.
                end_s = t1_s + config.window.frames / config.video.fps
                side = _find_cutting_seam(face_track, t0_s, end_s) if stretch["rule"] == "face_outside" else None
                return {**stretch, PANEL_KEY: face_track.panel} | ({SEAM_KEY: side} if side else {})
        return stretch

    return [*map(add_panel, stretches)]


def _find_cutting_seam(face_track: AnalysedFaceTrack, t0_s: float, t1_s: float) -> str | None:
    """Return the side of the panel that the face reaches furthest over between two times, if that side is a seam."""
    assert face_track.census is not None
    assert face_track.panel is not None
    cast = face_track.census.cast
    boxes = [face.box for face, time_s in zip(cast.main, cast.times_s, strict=True) if face and t0_s <= time_s <= t1_s]
    if not boxes:
        return None

    x, y, width, height = face_track.panel
    panel_sides = np.array([x, y, x + width, y + height])
    overhangs_px = ((boxes_to_array(boxes) - panel_sides) * [-1, -1, 1, 1]).max(axis=0)
    side = int(overhangs_px.argmax())
    is_seam = panel_sides[side] != (0, 0, *face_track.census.size)[side]
    return _SIDES[side] if is_seam and overhangs_px[side] > 0 else None
