"""Makes combed footage, and finds its combing as curation does."""

from collections.abc import Sequence
from pathlib import Path

import numpy as np

from faceloom.curation.analysis.interlacing import InterlacingCheck
from faceloom.curation.analysis.segments import SourceSegment, split_into_segments
from faceloom.curation.analysis.store.cache import AnalysisStore
from faceloom.curation.manifest.clips import Clip
from faceloom.video.config import VideoConfig
from faceloom.video.probe import probe

_FIELDS = {"progressive": [2], "interlaced": [1], "shifted": [2], "telecine": [2, 3]}


def pair_fields(kind: str, pictures: int) -> np.ndarray:
    """Which of so many ``pictures`` the earlier and the later field of each frame show, ``[N, 2]``."""
    fields = np.repeat(np.arange(pictures), np.resize(_FIELDS[kind], pictures))[int(kind == "shifted") :]
    return fields[: len(fields) // 2 * 2].reshape(-1, 2)


def weave(pictures: np.ndarray, pairs: np.ndarray, bottom_first: bool = False) -> Sequence[np.ndarray]:
    """The frames with these ``pairs`` of fields."""
    frames, later = pictures[pairs[:, 0]], slice(1 - bottom_first, None, 2)
    frames[:, later] = pictures[pairs[:, 1], later]
    return list(frames)


def find_segments(path: Path) -> Sequence[SourceSegment]:
    """The segments of the whole file, with their combing."""
    segments = split_into_segments(Clip("set", "talk", str(path)), probe(str(path)), VideoConfig())
    return InterlacingCheck(segments, AnalysisStore("talk"), decomb=True).deinterlace_segments()
