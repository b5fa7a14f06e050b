"""Measure how the skin of a tracked face is lit: clipping, contrast, and sudden changes of colour.

Throughout, ``colours`` holds the RGB values at P points of the skin in T frames, ``[T, P, 3]``, with NaN in frames
without a face.
"""

import numpy as np

COLOUR_JUMP_FRAMES = 4
"""The number of frames over which a jump of colour is measured. A camera takes a moment to change its white balance."""
_NEARBY_OFFSETS = -6, -5, -4, 4, 5, 6
"""The offsets in frames of the changes just before and after a jump."""
_CLIPPED_LEVEL = 247
"""A channel counts as clipped from this level, because compression leaves white a little below 255."""
_MAX_BAR_LEVEL = 20
"""A row or column belongs to a black bar if none of its pixels has a mean grey level above this."""
_DARK_OFFSET = 16
"""This is added to colours before ratios are taken, because dark colours are noisy."""
_LUMA = np.array([0.299, 0.587, 0.114], np.float32)
"""The weights of red, green and blue in luma (BT.601)."""


def measure_clipping(colours: np.ndarray) -> np.ndarray:
    """Return for each frame the fraction of the skin's ``colours`` ``[T, P, 3]`` in which a channel is clipped, ``[T]``.

    Skin of any tone in good light has almost none.
    """
    return np.asarray(np.heaviside(colours.max(axis=2) - _CLIPPED_LEVEL, 1).mean(axis=1))


def measure_contrast(colours: np.ndarray, views: np.ndarray) -> np.ndarray:
    """Return for each frame the mean of the face's contrast and the whole image's contrast, ``[T]``, from 0 to 1.

    Both count, because a face may be lit evenly, and a scene may have nothing dark.

    Args:
        colours: RGB samples of the skin, ``[T, P, 3]``.
        views: Grey thumbnails of the frames, ``[T, h, w]``. Their black bars are ignored.
    """
    is_lit = views.mean(axis=0) > _MAX_BAR_LEVEL
    rows, columns = (np.flatnonzero(is_lit.any(axis=axis))[1:-1] for axis in (1, 0))  # the outermost are partly bar
    content = views[:, rows][:, :, columns] if len(rows) and len(columns) else views
    return np.asarray((measure_shading(colours) + _measure_level_contrast(content.reshape(len(views), -1), 0.005)) / 2)


def measure_shading(colours: np.ndarray) -> np.ndarray:
    """Return for each frame the contrast of the skin's ``colours`` ``[T, P, 3]``, as ``[T]`` from 0 to 1."""
    return _measure_level_contrast(colours @ _LUMA, 0.02)


def measure_colour_jumps(colours: np.ndarray) -> np.ndarray:
    """Return the relative change in the ratio of two colour channels of the skin over :data:`COLOUR_JUMP_FRAMES` frames.

    Three quarters of the skin must change that much, which is not the case for a turn of the head or a passing hand.
    Any change just before or after is subtracted, because the light of a screen comes and goes.

    Args:
        colours: RGB samples of the skin, ``[T, P, 3]``.

    Returns:
        The jump that starts at each frame, ``[T - 4]``.
    """
    log_colours = np.log(colours + _DARK_OFFSET)

    # Take the ratios red to blue, green to red and blue to green, and sort their changes over the skin's points.
    log_ratios = log_colours - np.roll(log_colours, 1, axis=2)
    changes = np.sort(log_ratios[COLOUR_JUMP_FRAMES:] - log_ratios[:-COLOUR_JUMP_FRAMES], axis=1)

    # The lower quartile is the rise that three quarters of the points reach, and the negated upper quartile is such a
    # fall.
    quarter = colours.shape[1] // 4
    jumps = np.nan_to_num(np.maximum(changes[:, quarter], -changes[:, -1 - quarter]).max(axis=1, initial=0))

    # Subtract the largest jump that starts four to six frames earlier or later.
    padded = np.pad(jumps, _NEARBY_OFFSETS[-1])
    nearby_jumps = np.max([padded[_NEARBY_OFFSETS[-1] + offset :][: len(jumps)] for offset in _NEARBY_OFFSETS], axis=0)
    return np.asarray(np.expm1(np.maximum(jumps - nearby_jumps, 0)))


def _measure_level_contrast(levels: np.ndarray, tail_fraction: float) -> np.ndarray:
    """Return for each row of ``levels`` ``[T, N]`` the fraction by which its darkest level is below its brightest.

    Args:
        tail_fraction: The fraction of the values that is ignored at each end.
    """
    ordered = np.sort(levels, axis=1, kind="stable")
    rank = round(tail_fraction * levels.shape[1])
    return np.asarray(1 - ordered[:, rank] / np.maximum(ordered[:, -1 - rank], 1))
