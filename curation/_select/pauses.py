"""Moves windows a little, so that their exported clips do not begin or end in the middle of a word."""

from collections.abc import Callable, Sequence

import numpy as np

from faceloom.curation._select.candidates import Candidate, FollowedClip, _build_candidates
from faceloom.curation._select.window import _MAX_OVERLAP_FRACTION, _count_overlapping_frames, followed
from faceloom.curation.config import CurationConfig
from faceloom.shards.schema import FRAMES

_REACH_S = 1.0
_TRIES = 3
"""Positions that are judged for a window, because each costs as much as the window did."""


def count_cut_words(starts_s: np.ndarray, seconds: float, spoken: np.ndarray) -> np.ndarray:
    """How many of its two ends a clip of ``seconds`` has within the words ``spoken[N, 2]``, for each of ``starts_s[K]``."""
    ends = np.stack([starts_s, starts_s + seconds])[..., None]
    return np.asarray(((spoken[:, 0] < ends) & (ends < spoken[:, 1])).any(axis=-1).sum(axis=0))


def shift_windows_to_pauses(
    windows: Sequence[Candidate],
    clip: FollowedClip,
    config: CurationConfig,
    spoken: Callable[[Candidate], np.ndarray | None],
    judged: Callable[[Candidate], Candidate | None],
    clip_s: Callable[[Candidate], float],
) -> list[Candidate]:
    """``windows``, each at the nearest position in its shot where it cuts the fewest words.

    ``spoken`` gives the times ``[N, 2]`` of the words around a window, if they are known. ``judged`` gives a window with all
    its statistics, or None if it breaks a rule. ``clip_s`` gives the seconds of its clip. Windows overlap no more than they
    may.
    """
    result = list(windows)
    found = clip.track.record.found & clip.clear
    shots = clip.shots(config.character.max_gap)
    reach = round(_REACH_S * clip.sampling.fps)
    for number, window in enumerate(windows):
        if (words := spoken(window)) is None:
            continue
        shot = next((a, b) for a, b in shots if a <= window.start and window.stop <= b)
        length = window.stop - window.start
        starts = np.arange(max(shot[0], window.start - reach), min(shot[1] - length, window.start + reach) + 1)
        cut = dict(
            zip(starts.tolist(), count_cut_words(clip.sampling.times_s[starts], clip_s(window), words), strict=True)
        )
        others = [(other.start, other.stop) for other in result if other is not window]
        better = [
            (start, start + length)
            for start in sorted(cut, key=lambda start: (cut[start], abs(start - window.start)))
            if cut[start] < cut[window.start]
            and followed(found[start : start + length], config.character)
            and all(
                _count_overlapping_frames((start, start + length), other) <= _MAX_OVERLAP_FRACTION * FRAMES
                for other in others
            )
        ]
        tried = (judged(moved) for span in better[:_TRIES] for moved in _build_candidates(clip, shot, [span], config))
        result[number] = next(filter(None, tried), window)
    return result
