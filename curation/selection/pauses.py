"""Shift windows slightly, so that their exported clips do not start or end in the middle of a word.

A *window* is a range of analysed frames of one tracked face that becomes a sample.
"""

from collections.abc import Callable, Sequence

import numpy as np

from faceloom.curation.analysis.followed import FollowedClip
from faceloom.curation.config import CurationConfig
from faceloom.curation.selection.candidates import Candidate, build_candidates
from faceloom.curation.selection.window import MAX_OVERLAP_FRACTION, count_overlapping_frames, followed
from faceloom.shards.schema import FRAMES

_MAX_SHIFT_S = 1.0
"""How far a window may be shifted in either direction."""
_MAX_ATTEMPTS = 3
"""The maximum number of new positions that are judged per window. Each costs as much as judging the window did."""


def count_cut_words(starts_s: np.ndarray, seconds: float, word_spans_s: np.ndarray) -> np.ndarray:
    """Return how many of a clip's two ends (0, 1 or 2) fall inside a word, for each possible start time.

    Args:
        starts_s: The start times to try, ``[K]``.
        seconds: The duration of the clip.
        word_spans_s: The start and end time of each word, ``[N, 2]``.
    """
    clip_ends_s = np.stack([starts_s, starts_s + seconds])[..., None]
    return np.asarray(
        ((word_spans_s[:, 0] < clip_ends_s) & (clip_ends_s < word_spans_s[:, 1])).any(axis=-1).sum(axis=0)
    )


def shift_windows_to_pauses(
    windows: Sequence[Candidate],
    clip: FollowedClip,
    config: CurationConfig,
    get_word_spans: Callable[[Candidate], np.ndarray | None],
    accept_if_passing: Callable[[Candidate], Candidate | None],
    get_duration_s: Callable[[Candidate], float],
) -> list[Candidate]:
    """Return the windows, each moved within its shot, by up to a second, so that its clip cuts through fewer words.

    The positions that cut the fewest words are tried first, and among those the nearest. A window stays where it is if
    its words are unknown, or if none of the better positions that are tried passes the rules. A move never makes two
    windows overlap by more than half a sample.

    Args:
        get_word_spans: Returns the start and end times of the words around a window, ``[N, 2]``, or None if unknown.
        accept_if_passing: Returns a window with all its statistics, or None if it fails a rule.
        get_duration_s: Returns the duration of the clip that is exported from a window.
    """
    shifted_windows = list(windows)

    # A frame is usable if the face was found in it, and no second person is near. ``followed`` checks that a window has
    # enough such frames.
    is_usable = clip.track.record.found & clip.clear
    shots = clip.shots(config.character.max_gap)
    max_shift = round(_MAX_SHIFT_S * clip.sampling.fps)
    for index, window in enumerate(windows):
        if (words := get_word_spans(window)) is None:
            continue
        shot = next((a, b) for a, b in shots if a <= window.start and window.stop <= b)
        length = window.stop - window.start
        starts = np.arange(max(shot[0], window.start - max_shift), min(shot[1] - length, window.start + max_shift) + 1)
        cuts_by_start = dict(
            zip(
                starts.tolist(),
                count_cut_words(clip.sampling.times_s[starts], get_duration_s(window), words),
                strict=True,
            )
        )

        # Try the positions that cut fewer words, the best and nearest first.
        other_spans = [(other.start, other.stop) for other in shifted_windows if other is not window]
        better_spans = [
            (start, start + length)
            for start in sorted(cuts_by_start, key=lambda start: (cuts_by_start[start], abs(start - window.start)))
            if cuts_by_start[start] < cuts_by_start[window.start]
            and followed(is_usable[start : start + length], config.character)
            and all(
                count_overlapping_frames((start, start + length), other) <= MAX_OVERLAP_FRACTION * FRAMES
                for other in other_spans
            )
        ]
        attempts = (
            accept_if_passing(moved)
            for span in better_spans[:_MAX_ATTEMPTS]
            for moved in build_candidates(clip, shot, [span], config)
        )
        shifted_windows[index] = next(filter(None, attempts), window)
    return shifted_windows
