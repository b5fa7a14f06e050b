"""The settings for windows, and functions that check and pad them.

A window has up to 49 frames, unless an exported clip needs more.
"""

from typing import Self

import numpy as np
from pydantic import Field, model_validator

from faceloom.config import Section
from faceloom.curation.character.config import CharacterConfig
from faceloom.landmarks.runs import find_runs
from faceloom.shards.schema import FRAMES

_MAX_WINDOW_FRAMES = 2048
"""The upper bound of the settings for a window's length. It allows a take of 30 s that is analysed at 60 fps."""


class WindowConfig(Section):
    """The windows of a clip: 49 frames, as many as SkyReels-A1's model makes."""

    most: int = Field(100_000, ge=1)
    """Maximum number of samples per manifest entry. The windows with the most motion are chosen. This keeps one long
    video from outweighing many short ones. The default sets no practical limit."""
    per_minute: int | None = Field(None, ge=1)
    """Maximum number of samples per minute of a video or segment. The windows with the most motion are chosen."""
    longer_s: float = Field(0.0, ge=0, le=10)
    """Duration, in seconds, of a longer time span to search for around each sample, within the same shot. `faceloom
    export-clips` uses it to cut longer clips from the source video. The whole span must pass all filters. 0 turns this
    off."""
    frames: int = Field(FRAMES, ge=2, le=_MAX_WINDOW_FRAMES)
    """Number of frames in a window (a candidate sample). If it is above 49, the filters check all the frames and an
    export can use them all, but the stored sample keeps only the first 49."""
    min_frames: int = Field(33, ge=2, le=_MAX_WINDOW_FRAMES)
    """Minimum number of frames that a time span needs to become a sample. A sample with fewer than 49 is padded by
    repeating its last frame, and ``n_valid`` records how many frames are real."""
    min_take_frames: int | None = Field(None, ge=2, le=FRAMES)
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


def pad_to_window(indices: np.ndarray) -> np.ndarray:
    """Pad up to 49 frame indices to exactly 49, by repeating the last one."""
    return np.concatenate([indices, np.repeat(indices[-1:], FRAMES - len(indices), axis=0)])


def is_tracked_well(found: np.ndarray, character: CharacterConfig) -> bool:
    """Return whether the face is tracked well enough for a window to become a sample.

    The face must be found in the first and the last frame, and in at least ``character.min_found_share`` of all frames.
    No gap may be longer than ``character.max_gap``.

    Args:
        found: Whether the face was found in each frame of the window, ``[T]``.
    """
    # This is a shortcut for the usual case. Only a required fraction above 1 could reject such a window.
    if found.all():
        return character.min_found_share <= 1
    gap_lengths = [stop - start for start, stop in find_runs(~found)]
    return bool(
        found[0]
        and found[-1]
        and found.mean() >= character.min_found_share
        and max(gap_lengths, default=0) <= character.max_gap
    )
