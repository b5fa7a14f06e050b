"""Split frames into shots at the cuts and dissolves of the whole image."""

import itertools
from collections.abc import Iterable

import cv2
import numpy as np

from faceloom.curation.analysis.pictures import FrameThumbnails
from faceloom.curation.quality.quality import thumbnail
from faceloom.curation.shots.config import ShotConfig
from faceloom.curation.shots.shots import CutFinder, DissolveFinder


def find_shots(
    frames: Iterable[np.ndarray], config: ShotConfig, pictures: FrameThumbnails | None = None
) -> list[tuple[int, int]]:
    """Return the shots as half-open ``(start, stop)`` spans of frames. Each frame of a dissolve is a span of its own.

    Args:
        frames: The frames, as uint8 RGB.
        pictures: A collection to which a thumbnail of each frame is added.
    """
    cut_finder = CutFinder(config)
    dissolve_finder = DissolveFinder(config)
    for frame in frames:
        small_frame = thumbnail(frame)
        cut_finder.add(small_frame)
        grey = cv2.cvtColor(small_frame, cv2.COLOR_RGB2GRAY).astype(np.float32)
        dissolve_finder.add(grey)
        if pictures is not None:
            pictures.add(grey)
    is_dissolve = dissolve_finder.frames()
    dissolve_frames = np.flatnonzero(is_dissolve)
    return list(
        itertools.pairwise(
            sorted(
                {0, *cut_finder.cuts(), *dissolve_frames.tolist(), *(dissolve_frames + 1).tolist(), len(is_dissolve)}
            )
        )
    )
