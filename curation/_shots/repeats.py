"""How many frames repeat in a video that is made of a source with few pictures per second.

A slow source may also hide in a fast file, as a webcam's 15 pictures do in a recording with 30 frames.
"""

from dataclasses import dataclass
from itertools import pairwise
from math import inf

import cv2
import numpy as np
from numpy.lib.stride_tricks import sliding_window_view

from faceloom.curation._frames.changes import FrameChanges, to_grey_levels
from faceloom.curation._frames.spans import runs_of
from faceloom.landmarks.landmarker import Box, Region

_LIVELIEST = 0.05  # share of the cells
_LEAST_CELLS = 3
_LONGEST_S = 0.25
"""A picture that is held for longer is a pause or a still, and says nothing about the rate."""
_DIP = 0.25
"""A repeat changes by at most this share of the new pictures on both sides. It is compressed again, so seldom by 0."""
_LEAST_MOTION = 1.0  # levels; with less, repeats cannot be told from new pictures
_LEAST_FRAMES = 6
_LONGEST_CYCLE, _REGULAR = 12, 0.7
"""A conversion repeats the same frames of each cycle, as 7 of every 12 from 10 to 24 per second. So many must be found;
two thirds would fit any cycle at 10 pictures in 30 frames."""
_CHANCE = 0.1
"""The share of frames that may look like repeats in quick, jerky motion."""
_LEAST_HOLD_S = 0.3
_HELD, _SUDDEN = 0.25, 2.0  # levels: the usual change during a freeze, and the least at one of its ends
_LEAP, _LEAKED = 10.0, 4  # levels and frames: an encoder stirs the last frozen frames before such a leap
_SLOWEST_FPS, _AROUND_S, _LEAST_SHARE = 10, 2.0, 0.12
"""A raised rate: the least that it was, how far to each side it is judged, and its least share of repeats."""


@dataclass(frozen=True)
class FrameRepeats:
    """Which of N frames only repeat a picture, because the frame rate was raised.

    ``first[N]`` is the frame that brought each frame's picture. ``new_share[N]`` is the share of new pictures around it.
    """

    first: np.ndarray
    new_share: np.ndarray

    @classmethod
    def assume_new(cls, changes: FrameChanges) -> "FrameRepeats":
        """Take every frame for a new picture."""
        return cls(np.arange(len(changes.times_s)), np.ones(len(changes.times_s)))

    @classmethod
    def measure(cls, changes: FrameChanges, picture: Region) -> "FrameRepeats":
        """Find the repeats of the ``picture`` (source px). A few do not count: a flash or a blink holds still, too."""
        x, y, width, height = picture
        cells = changes.change[:, *changes.box_to_cells(Box(x, y, x + width, y + height))].reshape(
            len(changes.times_s), -1
        )
        count = min(cells.shape[1], max(_LEAST_CELLS, round(_LIVELIEST * cells.shape[1])))
        motion = to_grey_levels(np.sort(cells, kind="stable")[:, -count:]).mean(axis=1)
        held, moving = _find_held(motion, max(1, round(changes.fps / _SLOWEST_FPS) - 1))
        kinds = np.column_stack([moving, moving & held, moving & held & ~np.roll(held, 1)]).astype(np.float32)
        around = 1, 2 * round(_AROUND_S * changes.fps) + 1
        moved, repeats, runs = cv2.boxFilter(kinds, -1, around, normalize=False, borderType=cv2.BORDER_CONSTANT).T
        is_raised = (runs >= _LEAST_FRAMES) & (repeats >= _LEAST_SHARE * moved)
        first = np.maximum.accumulate(np.where(held & is_raised, 0, np.arange(len(held))))
        return cls(first, 1 - is_raised * repeats / np.maximum(moved, 1).astype(np.float64))

    @property
    def is_new(self) -> np.ndarray:
        """Whether each frame brings a new picture; bool ``[N]``."""
        return np.asarray(self.first == np.arange(len(self.first)))


def repeated_frame_fraction(pictures_per_s: float, fps: float) -> float:
    """The share of frames that repeat the previous one, if a source with so many pictures is shown at ``fps``."""
    return max(0.0, 1 - pictures_per_s / fps)


def estimate_unique_fps(
    changes: FrameChanges, part: Box | None = None, span_s: tuple[float, float] = (-inf, inf)
) -> float:
    """How many of the frames of ``changes`` are new pictures, per second; infinite for a single frame.

    Only the frames in ``span_s``, with both ends, and only a ``part`` of the picture (source px) are looked at, if these are
    given. It is judged where it moves, so a still has no repeats.
    """
    first = changes.times_s.searchsorted(span_s[0])
    stop = changes.times_s.searchsorted(span_s[1], "right")
    times_s = changes.times_s[first:stop]
    if times_s[-1] <= times_s[0]:
        return inf
    frames_per_s = (len(times_s) - 1) / float(times_s[-1] - times_s[0])
    cells = changes.change[first + 1 : stop, *(() if part is None else changes.box_to_cells(part))]
    return frames_per_s * (1 - _held_share(_motion(cells), max(1, round(_LONGEST_S * frames_per_s))))


def measure_freezes_s(changes: FrameChanges, times_s: np.ndarray, faces: np.ndarray) -> np.ndarray:
    """For how many seconds the face freezes around each of ``times_s[T]``; 0 if it does not.

    ``faces[T, 4]`` are its boxes in source px, or NaN. Somebody who keeps still comes to rest slowly, and is not frozen.
    """
    changes = changes.between(times_s[0], times_s[-1])
    cells = [changes.box_to_cells(Box(*face)) if face[0] < inf else np.s_[:, :] for face in faces.tolist()]
    nearest = zip(changes.change, times_s.searchsorted(changes.times_s), strict=True)
    motion = to_grey_levels(np.array([change[cells[at]].max() for change, at in nearest]))
    runs = runs_of(motion <= _LEAST_MOTION)
    # A key frame changes even a frozen picture.
    runs += [(start, stop) for (start, key), (after, stop) in pairwise(runs) if after == key + 1]
    shown_s = np.append(changes.times_s, times_s[-1])
    held_s = np.diff(shown_s)  # a file with a variable rate has no frames meanwhile
    for start, stop in runs:
        seconds = shown_s[stop] - shown_s[max(start - 1, 0)]
        ends = motion[max(start - 1, 0) : stop + 1][[0, -1]]
        is_sudden = ends.max() >= _SUDDEN or motion[stop : stop + _LEAKED].max(initial=0) >= _LEAP
        if seconds >= _LEAST_HOLD_S and np.median(motion[start:stop]) <= _HELD and is_sudden:
            held_s[start:stop] = np.maximum(held_s[start:stop], seconds)
    return np.where(held_s >= _LEAST_HOLD_S, held_s, 0)[changes.times_s.searchsorted(times_s)]


def _motion(cells: np.ndarray) -> np.ndarray:
    """The change ``[N]``, in levels, of those ``cells[N, R, C]`` that change most over all frames."""
    total = cells.sum(axis=0)
    count = max(_LEAST_CELLS, round(_LIVELIEST * total.size))
    rows, columns = np.unravel_index(np.argsort(total, axis=None, kind="stable")[-count:], total.shape)
    return np.asarray(to_grey_levels(cells[:, rows, columns]).mean(axis=1))


def _held_share(motion: np.ndarray, longest: int) -> float:
    """The share of repeats among the frames with motion on both sides. Up to ``longest`` of them may follow each other."""
    held, moving = _find_held(motion, longest)
    if moving.sum() < _LEAST_FRAMES:
        return 0.0
    return max(0.0, float(held[moving].mean()) - _CHANCE, _regular_share(np.flatnonzero(moving), held[moving]))


def _find_held(motion: np.ndarray, longest: int) -> tuple[np.ndarray, np.ndarray]:
    """Which frames look like repeats, and which have motion within ``longest`` frames on both sides; both bool ``[N]``.

    Real motion fades in and out. Repeats begin and end at once.
    """
    padded = np.pad(motion, longest)
    near = sliding_window_view(padded, longest).max(axis=1)
    moving = np.minimum(near[: len(motion)], near[longest + 1 :]) >= _LEAST_MOTION
    held = np.zeros(len(motion), bool)
    for length in range(1, min(longest, len(motion) - 2) + 1):
        runs = sliding_window_view(motion, length + 2)
        for start in np.flatnonzero(runs[:, 1:-1].max(axis=1) < _DIP * np.minimum(runs[:, 0], runs[:, -1])):
            held[start + 1 : start + 1 + length] = True
    return held, moving


def _regular_share(frames: np.ndarray, held: np.ndarray) -> float:
    """The largest share of a cycle at which those ``frames`` are mostly ``held``."""
    shares = [0.0]
    for cycle in range(2, _LONGEST_CYCLE + 1):
        seen, found = (np.bincount(frames % cycle, weights, cycle) for weights in (None, held))
        if seen.min() >= _LEAST_FRAMES:
            shares.append(float(np.mean(found >= _REGULAR * seen)))
    return max(shares)
