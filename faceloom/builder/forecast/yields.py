"""Estimate how many samples some footage yields.

A *piece* is a part of a long clip, or a whole short one. A *window* is a run of its frames that becomes a sample.
"""

from dataclasses import dataclass

import numpy as np

from faceloom.builder.forecast.footage import FootageSize
from faceloom.curation.config import CurationConfig
from faceloom.shards.schema import FRAMES

_MIN_WINDOWS_OF_LONG_PIECE = 2
"""In a piece with room for fewer full windows, it matters where the piece ends, so its windows are counted exactly."""


@dataclass(frozen=True)
class YieldEstimate:
    """The expected number of samples, and the properties of the average sample."""

    samples: float
    faces: float
    """The SigLIP passes per sample with ``face.per=shot``, where one person's samples in a shot share their tokens."""
    filled: float
    """The mean length of a sample, as a fraction of a full window. It is below 1 only if there are short pieces."""


def estimate_yield(footage: FootageSize, config: CurationConfig, kept_fraction: float, faces: float) -> YieldEstimate:
    """Estimate the samples of some footage.

    A short piece is assumed to give every window that fits, and a long one to have the benchmark's yield. The
    configured limits on samples per piece and per minute are then applied.

    Args:
        kept_fraction: The benchmark's seconds of accepted windows per second of footage.
        faces: The benchmark's SigLIP passes per sample.
    """
    window = config.window
    fps = config.video.fps

    # ``footage.lengths_s`` may cover only some of the pieces. The count is scaled up to the whole footage at the end.
    lengths_s = np.array([footage.seconds / footage.pieces]) if footage.lengths_s is None else footage.lengths_s
    piece_frames = np.ceil(np.round(lengths_s * fps, 3))

    # A piece that is too short for a full sample may have a lower minimum length.
    min_frames = np.where(
        lengths_s < (FRAMES - 1) / fps, config.min_take_frames or window.min_frames, window.min_frames
    )
    num_full_windows, leftover_frames = np.divmod(piece_frames, window.frames)
    has_partial_window = leftover_frames >= min_frames
    is_short = num_full_windows < _MIN_WINDOWS_OF_LONG_PIECE
    typical_windows = kept_fraction * lengths_s * fps / window.frames
    num_windows = np.where(is_short, num_full_windows + has_partial_window, typical_windows)
    full_window_equivalents = np.where(
        is_short, num_full_windows + has_partial_window * leftover_frames / window.frames, typical_windows
    )

    # ``window.most`` is the maximum number of samples per piece.
    num_samples = np.minimum(num_windows, window.most)
    if window.per_minute:
        num_samples = np.minimum(num_samples, window.per_minute * np.ceil(lengths_s / 60))
    if not (total_samples := float(num_samples.sum())):
        return YieldEstimate(0.0, faces, 1.0)
    # Pieces do not share face tokens, so each piece with a sample needs at least one pass.
    siglip_passes = np.maximum(faces * num_samples, np.minimum(num_samples, 1))
    return YieldEstimate(
        samples=total_samples * footage.seconds / float(lengths_s.sum()),
        faces=float(siglip_passes.sum()) / total_samples,
        filled=float(full_window_equivalents.sum() / num_windows.sum()),
    )
