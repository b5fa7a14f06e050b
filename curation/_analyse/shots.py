"""Splits a clip at the cuts of the whole picture."""

import itertools
from collections.abc import Iterable

import cv2
import numpy as np

from faceloom.curation._analyse.pictures import FrameThumbnails
from faceloom.curation._quality.quality import thumbnail
from faceloom.curation._shots.shots import CutFinder, DissolveFinder, ShotConfig


def find_shots(
    frames: Iterable[np.ndarray], fps: float, config: ShotConfig, _pictures: FrameThumbnails | None = None
) -> list[tuple[int, int]]:
    """The spans ``[start, stop)`` of ``frames`` (uint8 RGB) between cuts. Each frame of a dissolve is one.

    ``_pictures`` sees them, too.
    """
    cuts = CutFinder(fps, config)
    dissolves = DissolveFinder(config)
    for frame in frames:
        small = thumbnail(frame)
        cuts.add(small)
        grey = cv2.cvtColor(small, cv2.COLOR_RGB2GRAY).astype(np.float32)
        dissolves.add(grey)
        if _pictures is not None:
            _pictures.add(grey)
    mixed = dissolves.frames()
    at = np.flatnonzero(mixed)
    return list(itertools.pairwise(sorted({0, *cuts.cuts(), *at.tolist(), *(at + 1).tolist(), len(mixed)})))
