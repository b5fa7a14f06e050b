"""How many samples some footage gives."""

from dataclasses import dataclass

import numpy as np

from faceloom.building._forecast.footage import FootageSize
from faceloom.curation.config import CurationConfig
from faceloom.shards.schema import FRAMES

_SHORT_WINDOWS = 2
"""Below this length, it matters where a piece ends, so its windows are counted."""


@dataclass(frozen=True)
class YieldEstimate:
    """So many ``samples``, and what the mean one is like."""

    samples: float
    faces: float
    """The passes of SigLIP with ``face.per=shot``."""
    filled: float
    """The share of a whole window that it shows. Less than 1 only where pieces are short."""


def estimate_yield(footage: FootageSize, config: CurationConfig, kept: float, faces: float) -> YieldEstimate:
    """A short piece gives all windows that fit. For the others, ``kept`` and ``faces`` are those of the measured costs."""
    window = config.window
    fps = config.video.fps
    lengths_s = np.array([footage.seconds / footage.pieces]) if footage.lengths_s is None else footage.lengths_s
    frames = np.ceil(np.round(lengths_s * fps, 3))
    least = np.where(lengths_s < (FRAMES - 1) / fps, config._min_take_frames or window.min_frames, window.min_frames)
    whole, rest = np.divmod(frames, window.frames)
    has_last = rest >= least
    is_short = whole < _SHORT_WINDOWS
    measured = kept * lengths_s * fps / window.frames
    found = np.where(is_short, whole + has_last, measured)
    shown = np.where(is_short, whole + has_last * rest / window.frames, measured)
    samples = np.minimum(found, window.most)
    if window.per_minute:
        samples = np.minimum(samples, window.per_minute * np.ceil(lengths_s / 60))
    if not (total := float(samples.sum())):
        return YieldEstimate(0.0, faces, 1.0)
    # Pieces do not share their tokens.
    passes = np.maximum(faces * samples, np.minimum(samples, 1))
    return YieldEstimate(
        samples=total * footage.seconds / float(lengths_s.sum()),
        faces=float(passes.sum()) / total,
        filled=float(shown.sum() / found.sum()),
    )
