"""Chooses the windows of a track that become samples, each of up to 49 frames unless an export needs more."""

from collections.abc import Sequence
from typing import Self

import numpy as np
from pydantic import Field, model_validator

from faceloom.config import Section
from faceloom.curation._frames.spans import runs_of
from faceloom.curation.character._character import CharacterConfig
from faceloom.shards.schema import FRAMES

_MOST_FRAMES = 256
_MAX_OVERLAP_FRACTION = 0.5
"""Largest share of a sample's frames that another sample of the same clip may also have."""


class WindowConfig(Section):
    """The windows of a clip: 49 frames, as many as SkyReels-A1's model makes."""

    most: int = Field(4, ge=1)
    """Maximum number of samples per clip of the manifest. Each is a window of its own, and those that move most are chosen.
    The limit keeps a long source from outweighing many short ones. 4 samples cover 8 to 16 s of it, and those of 256 clips
    fill ``run.held_mib``."""
    tile: bool = Field(False, exclude_if=lambda tile: not tile)
    """Whether windows follow each other without overlap, so that as many seconds as possible become samples. Each shot is
    then judged by itself. Raise ``most`` with it."""
    per_minute: int | None = Field(None, ge=1, exclude_if=lambda limit: limit is None)
    """With ``tile``: maximum number of samples per minute of a clip or piece. Those that move most are chosen."""
    stride: int = Field(25, ge=1)
    """Without ``tile``, so not in a build: frames between the starts of candidate windows. At 25, neighbours share 24 of 49
    frames, and both may be chosen."""
    avoid_extremes: bool = Field(True, exclude_if=lambda avoid: not avoid)
    """Without ``tile``, so not in a build: if no window passes, also try windows between extreme moments. The head is then
    turned too far, moves too fast, leaves the picture or is covered."""
    longer_s: float = Field(0.0, ge=0, le=10, exclude_if=lambda longer: longer == 0)
    """Duration of a longer part of the same shot that is looked for around each sample, in seconds: for `faceloom
    export-clips`, which cuts clips from the source again. All rules must hold there, too. 0 turns this off."""
    frames: int = Field(FRAMES, ge=2, le=_MOST_FRAMES, exclude_if=lambda frames: frames == FRAMES)
    """Frames of a window. The rules judge all of them, and an export may use all; the sample shows the first 49."""
    min_frames: int = Field(33, ge=2, le=_MOST_FRAMES)
    """Minimum number of frames in a stretch that can become a sample. If there are fewer than 49, the last one is repeated,
    and ``n_valid`` says how many are real."""
    min_take_frames: int | None = Field(None, ge=2, le=FRAMES, exclude_if=lambda frames: frames is None)
    """A lower minimum for a short take: a clip that as a whole is too short for 49 frames, so 4 s. Padding costs GPU time
    in training, so longer clips keep ``min_frames``. Not for another trainer's clips."""

    @model_validator(mode="after")
    def _fits(self) -> Self:
        if self.min_frames > self.frames:
            raise ValueError(f"min_frames must be at most frames, which is {self.frames}")
        if self.longer_s and self.frames > FRAMES:
            raise ValueError(f"longer_s is for windows of up to {FRAMES} frames; for longer clips, use --frames")
        return self


def candidate_windows(
    stretch: tuple[int, int], found: np.ndarray, window: WindowConfig, character: CharacterConfig
) -> list[tuple[int, int]]:
    """Windows ``(start, stop)`` inside ``stretch``, of up to ``window.frames``, in which the face is followed almost
    throughout.

    They begin every ``window.stride`` frames, and the last one ends with the stretch. ``found[T]`` says in which frames the
    face was followed. A window is no candidate if that is less than ``character.min_found_share`` of its frames, if a gap is
    longer than ``character.max_gap``, or if the face is missing at either end.
    """
    start, stop = stretch
    length = min(window.frames, stop - start)
    if length < window.min_frames:
        return []
    begins = sorted({*range(start, stop - length + 1, window.stride), stop - length})
    return [(b, b + length) for b in begins if followed(found[b : b + length], character)]


def top_windows(windows: Sequence[tuple[int, int]], scores: Sequence[float], most: int) -> list[int]:
    """The positions of up to ``most`` windows ``(start, stop)``, the highest score first; of equals, the earlier one.

    A window that shares more than half of a sample's frames with a better one is skipped.
    """
    taken: list[int] = []
    for position in sorted(range(len(windows)), key=lambda i: -scores[i]):
        if len(taken) == most:
            break
        if all(
            _count_overlapping_frames(windows[position], windows[other]) <= _MAX_OVERLAP_FRACTION * FRAMES
            for other in taken
        ):
            taken.append(position)
    return taken


def pad_to_window(indices: np.ndarray) -> np.ndarray:
    """``indices[n]``, n ≤ 49, with the last one repeated until there are 49."""
    return np.concatenate([indices, np.repeat(indices[-1:], FRAMES - len(indices), axis=0)])


def _count_overlapping_frames(a: tuple[int, int], b: tuple[int, int]) -> int:
    return max(0, min(a[1], b[1]) - max(a[0], b[0]))


def followed(found: np.ndarray, character: CharacterConfig) -> bool:
    """Whether a window could become a sample in whose frames the face was ``found[T]``."""
    if found.all():
        return character.min_found_share <= 1
    gaps = [stop - start for start, stop in runs_of(~found)]
    return bool(
        found[0]
        and found[-1]
        and found.mean() >= character.min_found_share
        and max(gaps, default=0) <= character.max_gap
    )
