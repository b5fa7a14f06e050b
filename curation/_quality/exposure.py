"""How the skin of a followed face is lit. ``colours[T, P, 3]`` are RGB at its points, and NaN without a face."""

import numpy as np

COLOUR_JUMP_FRAMES = 4
"""A camera takes a moment to change its white balance."""
_BESIDE = -6, -5, -4, 4, 5, 6
_CLIPPED = 247  # compression leaves white a little below 255
_BAR = 20  # grey levels
_DARK = 16  # is added before ratios are taken, because dark colours are noisy
_LUMA = np.array([0.299, 0.587, 0.114], np.float32)


def measure_clipping(colours: np.ndarray) -> np.ndarray:
    """The share of the skin in which a channel is at its limit, ``[T]``. Skin of any tone in good light has next to none."""
    return np.asarray(np.heaviside(colours.max(axis=2) - _CLIPPED, 1).mean(axis=1))


def measure_contrast(colours: np.ndarray, views: np.ndarray) -> np.ndarray:
    """The mean of the contrasts of the face and of the grey ``views[T, h, w]`` without their black bars: ``[T]``, 0 to 1.

    Both count, because a face may be lit evenly, and a scene may have nothing dark.
    """
    lit = views.mean(axis=0) > _BAR
    rows, columns = (np.flatnonzero(lit.any(axis=axis))[1:-1] for axis in (1, 0))  # the outermost are partly bar
    picture = views[:, rows][:, :, columns] if len(rows) and len(columns) else views
    return np.asarray((measure_shading(colours) + _contrast(picture.reshape(len(views), -1), 0.005)) / 2)


def measure_shading(colours: np.ndarray) -> np.ndarray:
    """The contrast of the face alone: ``[T]``, 0 to 1."""
    return _contrast(colours @ _LUMA, 0.02)


def measure_colour_jumps(colours: np.ndarray) -> np.ndarray:
    """By which share the ratio of two channels changes within :data:`COLOUR_JUMP_FRAMES` from each frame on: ``[T - 4]``.

    Three quarters of the skin must change that much, which they do not for a turn of the head or a hand.
    What changes just before or after is taken off, because the light of a screen comes and goes.
    """
    logs = np.log(colours + _DARK)
    ratios = logs - np.roll(logs, 1, axis=2)
    changes = np.sort(ratios[COLOUR_JUMP_FRAMES:] - ratios[:-COLOUR_JUMP_FRAMES], axis=1)
    quarter = colours.shape[1] // 4
    jumps = np.nan_to_num(np.maximum(changes[:, quarter], -changes[:, -1 - quarter]).max(axis=1, initial=0))
    padded = np.pad(jumps, _BESIDE[-1])
    beside = np.max([padded[_BESIDE[-1] + by :][: len(jumps)] for by in _BESIDE], axis=0)
    return np.asarray(np.expm1(np.maximum(jumps - beside, 0)))


def _contrast(levels: np.ndarray, tail: float) -> np.ndarray:
    """By which share the darkest of ``levels[T, N]`` are below the brightest, without a ``tail`` at each end."""
    ordered = np.sort(levels, axis=1, kind="stable")
    rank = round(tail * levels.shape[1])
    return np.asarray(1 - ordered[:, rank] / np.maximum(ordered[:, -1 - rank], 1))
