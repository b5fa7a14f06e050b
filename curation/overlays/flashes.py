"""Find graphics that flash, such as a blinking or animated sticker.

They have no static edges, and they never rest for long enough to count as images that pop up. But they change in a way
that people do not: a cell of the grid in :class:`FrameChanges` *flips* in a strict rhythm, and is almost still in all
other frames. A gesturing hand also flips cells, but at irregular intervals.

A flip is a large *surprise*, which is the part of a cell's change from the previous frame that smooth motion does not
explain.
"""

import numpy as np
import scipy

from faceloom.curation.frames.changes import FrameChanges, to_grey_levels
from faceloom.curation.frames.timed_boxes import TimedBox
from faceloom.landmarks.runs import find_runs

_MIN_FLIP_LEVELS = 24.0
"""The minimum surprise of a cell that flips, in grey levels."""
_MAX_STILL_LEVELS = 6.0
"""The largest change of a cell between two flips, in grey levels."""
_MAX_INTERVAL_S = 1.1
"""The longest time between two flips."""
_MAX_JITTER_S = 0.05
"""How much the graphic's on or off time may vary. Its rhythm is seldom a whole number of frames, so this allows for one
frame at 24 fps or more.
"""
_MIN_FLIPS = 6
_MIN_DURATION_S = 1.0
_MIN_FRAMES = 24
"""A cell flashes if it flips ``_MIN_FLIPS`` times in a row, over at least ``_MIN_DURATION_S`` and ``_MIN_FRAMES``.

The limit in frames is needed because at a low frame rate, a hand can keep a rhythm for a second.
"""
_MIN_CELLS = 3
"""The number of adjacent cells that must flash at once."""
_AROUND_CELLS = 3
_MAX_OFF_BEAT_RATIO = 0.5
"""How often any cell within ``_AROUND_CELLS`` of a graphic may flip between the graphic's own flips, as a fraction of
their number. This excludes a waving hand, which flips the same cells on its way each time.
"""
_MAX_FLIPPED_FRACTION = 0.3
"""If more of the cells flip, the whole image has changed, as under a strobe light."""


def find_flashes(changes: FrameChanges) -> list[TimedBox]:
    """Return the graphics that flash in a shot, each with its box in source px and its time span."""
    is_flip = to_grey_levels(changes.surprise) >= _MIN_FLIP_LEVELS
    is_flip[is_flip.mean(axis=(1, 2)) > _MAX_FLIPPED_FRACTION] = False
    is_flashing = np.zeros_like(is_flip)
    for row, column in np.argwhere(is_flip.sum(axis=0) >= _MIN_FLIPS).tolist():
        is_flashing[:, row, column] = _find_flashing_frames(
            changes.times_s, is_flip[:, row, column], to_grey_levels(changes.change[:, row, column])
        )
    if not is_flashing.any():
        return []

    flashes = []
    labels, _ = scipy.ndimage.label(is_flashing)
    for label, (frames, _, _) in enumerate(scipy.ndimage.find_objects(labels), 1):
        is_member = labels[frames] == label
        if is_member.sum(axis=(1, 2)).max() < _MIN_CELLS:
            continue
        cells = is_member.any(axis=0)
        flips = is_flip[frames]
        is_beat = (flips & is_member).any(axis=(1, 2))
        is_around = scipy.ndimage.maximum_filter(cells, 2 * _AROUND_CELLS + 1)
        if flips[~is_beat].sum(axis=0)[is_around].max() >= _MAX_OFF_BEAT_RATIO * is_beat.sum():
            continue

        # The cells at the graphic's edge also show the moving scene, so they only flip along with the others.
        cells |= scipy.ndimage.maximum_filter(cells, 3) & (flips[is_beat].mean(axis=0) >= 0.5)
        times_s = changes.times_s[frames]
        flashes.append(TimedBox(changes.cells_to_box(cells), float(times_s[0]), float(times_s[-1])))
    return flashes


def _find_flashing_frames(times_s: np.ndarray, is_flip: np.ndarray, change_levels: np.ndarray) -> np.ndarray:
    """Return whether one cell is flashing in each frame. The arguments and the result are ``[N]``."""
    flips = np.flatnonzero(is_flip)
    intervals_s = np.diff(times_s[flips])
    num_moves = np.cumsum(~is_flip & (change_levels > _MAX_STILL_LEVELS))
    is_pause = (np.diff(num_moves[flips]) == 0) & (intervals_s <= _MAX_INTERVAL_S)

    # A graphic may be on for longer than it is off, so compare each interval with the next but one.
    is_repeated = np.abs(intervals_s[2:] - intervals_s[:-2]) <= _MAX_JITTER_S
    is_flashing = np.zeros_like(is_flip)
    for start, stop in find_runs(is_repeated & is_pause[:-2] & is_pause[1:-1] & is_pause[2:]):
        run = flips[start : stop + 3]
        if len(run) >= _MIN_FLIPS and np.ptp(run) >= _MIN_FRAMES and np.ptp(times_s[run]) >= _MIN_DURATION_S:
            is_flashing[run[0] : run[-1] + 1] = True
    return is_flashing
