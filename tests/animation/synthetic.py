"""Portraits and drivers that no detector has seen, for tests of what happens to their pixels."""

from pathlib import Path

import numpy as np

from faceloom.animation.driving_video import DrivingVideo
from faceloom.animation.portrait import Portrait
from faceloom.curation.crop.window import CropWindow
from faceloom.landmarks.record import BLENDSHAPES, POINTS, LandmarkRecord
from faceloom.video.frame_times import sample_indices
from faceloom.video.probe import probe


def blank_record(frames: int, width: int, height: int) -> LandmarkRecord:
    return LandmarkRecord(
        np.full((frames, POINTS, 3), 0.5, np.float32),
        np.zeros((frames, BLENDSHAPES), np.float32),
        np.tile(np.eye(4, dtype=np.float32), (frames, 1, 1)),
        np.ones(frames, bool),
        width,
        height,
    )


def portrait_with(picture: np.ndarray, x: int, y: int, h: int) -> Portrait:
    """Its window has the upper left corner (x, y), which may be left of the picture, and ``h`` lines."""
    height, width = picture.shape[:2]
    window = CropWindow(x, y, h * 3 // 2, h, "portrait", (0, width))
    return Portrait(picture, blank_record(1, width, height), window, True, ())


def driver_of(path: Path, fps: int = 12) -> DrivingVideo:
    probed = probe(str(path))
    shown = sample_indices(probed.pts_s, fps)
    return DrivingVideo(path, probed, shown, fps, blank_record(len(shown), probed.width, probed.height))


def drawings_of(frames: int) -> np.ndarray:
    """Frame t is full of t, modulo 250; [T, 1, 2, 3]."""
    return np.broadcast_to((np.arange(frames) % 250).astype(np.uint8)[:, None, None, None], (frames, 1, 2, 3))
