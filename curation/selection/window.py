"""The settings for windows, and functions that list, rank and pad them.

A *window* is a half-open range ``(start, stop)`` of analysed frames of one tracked face that can become a sample. It
has up to 49 frames, unless an exported clip needs more. A *stretch* is a run of frames in which windows may be placed,
such as a shot.
"""

from collections.abc import Sequence
from typing import Self

import numpy as np
from pydantic import Field, model_validator

from faceloom.config import Section
from faceloom.curation.character.main_person import CharacterConfig
from faceloom.curation.frames.spans import runs_of
from faceloom.shards.schema import FRAMES

_MAX_WINDOW_FRAMES = 256
"""The upper bound of the settings for a window's length."""
MAX_OVERLAP_FRACTION = 0.5
"""The largest fraction of a sample's frames that it may share with another sample of the same clip."""


class WindowConfig(Section):
    """The windows of a clip: 49 frames, as many as SkyReels-A1's model makes."""

    most: int = Field(4, ge=1)
    """Maximum number of samples per manifest entry. The windows with the most motion are chosen. This keeps one long
    video from outweighing many short ones. By default, `faceloom curate` keeps 4, which cover 8 to 16 s, and a build
    sets no practical limit."""
    tile: bool = Field(False, exclude_if=lambda tile: not tile)
    """Whether to place windows one after another without overlap, so that as much footage as possible becomes samples.
    Each shot is then filtered separately. If you turn this on, also raise ``most``."""
    per_minute: int | None = Field(None, ge=1, exclude_if=lambda limit: limit is None)
    """Maximum number of samples per minute of a video or segment. The windows with the most motion are chosen. Requires
    ``tile``."""
    stride: int = Field(25, ge=1)
    """Number of frames between the starts of candidate windows. At 25, neighbouring windows share 24 of 49 frames, and
    both may be chosen. It has no effect with ``tile``, and therefore none in a build."""
    avoid_extremes: bool = Field(True, exclude_if=lambda avoid: not avoid)
    """If no window passes, whether to also try windows between the moments in which the head is turned too far, moves
    too fast, leaves the frame or is covered. It has no effect with ``tile``, and therefore none in a build."""
    longer_s: float = Field(0.0, ge=0, le=10, exclude_if=lambda longer: longer == 0)
    """Duration, in seconds, of a longer time span to search for around each sample, within the same shot. `faceloom
    export-clips` uses it to cut longer clips from the source video. The whole span must pass all filters. 0 turns this
    off."""
    frames: int = Field(FRAMES, ge=2, le=_MAX_WINDOW_FRAMES, exclude_if=lambda frames: frames == FRAMES)
    """Number of frames in a window (a candidate sample). If it is above 49, the filters check all the frames and an
    export can use them all, but the stored sample keeps only the first 49."""
    min_frames: int = Field(33, ge=2, le=_MAX_WINDOW_FRAMES)
    """Minimum number of frames that a time span needs to become a sample. A sample with fewer than 49 is padded by
    repeating its last frame, and ``n_valid`` records how many frames are real."""
    min_take_frames: int | None = Field(None, ge=2, le=FRAMES, exclude_if=lambda frames: frames is None)
    """A lower minimum number of frames for short takes, which are videos too short for 49 frames (4 s) as a whole.
    Longer videos still need ``min_frames``, because padding wastes GPU time in training. It does not apply to clips
    exported for another trainer."""

    @model_validator(mode="after")
    def _check_lengths(self) -> Self:
        """Reject window lengths that contradict each other."""
        if self.min_frames > self.frames:
            raise ValueError(f"min_frames must be at most frames, which is {self.frames}")
        if self.longer_s and self.frames > FRAMES:
            raise ValueError(f"longer_s is for windows of up to {FRAMES} frames; for longer clips, use --frames")
        return self


def candidate_windows(
    stretch: tuple[int, int], found: np.ndarray, window: WindowConfig, character: CharacterConfig
) -> list[tuple[int, int]]:
    """Return the windows inside a stretch in which the face is tracked almost throughout, as :func:`followed` defines it.

    The windows have ``window.frames`` frames, or the length of the stretch if that is less. They start every
    ``window.stride`` frames, and one more is aligned with the end of the stretch. A stretch below ``window.min_frames``
    has none.

    Args:
        stretch: The ``(start, stop)`` of the frames to cover.
        found: Whether the face was found in each frame of the whole track, ``[T]``.
    """
    start, stop = stretch
    length = min(window.frames, stop - start)
    if length < window.min_frames:
        return []
    starts = sorted({*range(start, stop - length + 1, window.stride), stop - length})
    return [
        (window_start, window_start + length)
        for window_start in starts
        if followed(found[window_start : window_start + length], character)
    ]


def top_windows(windows: Sequence[tuple[int, int]], scores: Sequence[float], most: int) -> list[int]:
    """Return the indices of the best windows, highest score first. Of equal scores, the one listed first wins.

    A window is skipped if it overlaps an already chosen one by more than half of a sample's 49 frames.

    Args:
        most: The maximum number of windows to return.
    """
    chosen: list[int] = []
    for index in sorted(range(len(windows)), key=lambda i: -scores[i]):
        if len(chosen) == most:
            break
        if all(
            count_overlapping_frames(windows[index], windows[other]) <= MAX_OVERLAP_FRACTION * FRAMES
            for other in chosen
        ):
            chosen.append(index)
    return chosen


def pad_to_window(indices: np.ndarray) -> np.ndarray:
    """Pad up to 49 frame indices to exactly 49, by repeating the last one."""
    return np.concatenate([indices, np.repeat(indices[-1:], FRAMES - len(indices), axis=0)])


def count_overlapping_frames(a: tuple[int, int], b: tuple[int, int]) -> int:
    """Return the number of frames that two ``(start, stop)`` windows have in common."""
    return max(0, min(a[1], b[1]) - max(a[0], b[0]))


def followed(found: np.ndarray, character: CharacterConfig) -> bool:
    """Return whether the face is tracked well enough for a window to become a sample.

    The face must be found in the first and the last frame, and in at least ``character.min_found_share`` of all frames.
    No gap may be longer than ``character.max_gap``.

    Args:
        found: Whether the face was found in each frame of the window, ``[T]``.
    """
    # This is a shortcut for the usual case. Only a required fraction above 1 could reject such a window.
    if found.all():
        return character.min_found_share <= 1
    gap_lengths = [stop - start for start, stop in runs_of(~found)]
    return bool(
        found[0]
        and found[-1]
        and found.mean() >= character.min_found_share
        and max(gap_lengths, default=0) <= character.max_gap
    )
