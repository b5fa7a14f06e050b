"""Detect footage that looks ungraded: recorded with a camera's log curve, and never converted for display."""

import numpy as np

from faceloom.curation.quality.exposure import measure_shading

_MIN_LOG_LEVEL = 16
"""The darkest grey level of log footage. S-Log3 puts black at 24."""
_MAX_LOG_LEVEL = 165
"""The brightest grey level of log footage. S-Log3 puts white paper at 150."""
_MIN_SKIN_SATURATION = 0.05
"""Skin with no more saturation than this is black-and-white footage rather than log footage."""
_MAX_SKIN_SATURATION = 0.32
"""The upper limit of skin saturation in log footage. Graded talking heads have 0.33 to 0.55, but 0.23 if overexposed."""
_MAX_FACE_CONTRAST = 0.45
"""The upper limit of a face's contrast in log footage. The curve removes a third of it, which dim light does not."""
_NUM_SAMPLED_FRAMES = 200
"""A shot may last an hour, so it is subsampled to roughly this many frames, which is enough."""


def looks_ungraded(views: np.ndarray, skin: np.ndarray) -> bool:
    """Return whether footage has neither black nor white, and shows pale skin with little contrast.

    Both signs are needed. Dark or plain footage also lacks white, but its skin has colour. Black-and-white footage is a
    look of its own, and does not count.

    Args:
        views: Grey thumbnails of the frames, ``[T, h, w]``.
        skin: RGB samples of the skin, ``[T, P, 3]``, with NaN in frames without a face.
    """
    step = max(1, len(views) // _NUM_SAMPLED_FRAMES)
    views = views[::step]
    skin = skin[::step]
    colours = skin[np.isfinite(skin).all(axis=2)]
    if not len(colours):
        return False
    median_colour = np.median(colours.astype(np.float32), axis=0)
    darkest, brightest = np.percentile(views, [0.5, 99.5])
    is_pale = (
        _MIN_SKIN_SATURATION * median_colour.max() < np.ptp(median_colour) < _MAX_SKIN_SATURATION * median_colour.max()
    )
    return bool(
        is_pale
        and darkest >= _MIN_LOG_LEVEL
        and brightest <= _MAX_LOG_LEVEL
        and np.nanmedian(measure_shading(skin)) < _MAX_FACE_CONTRAST
    )
