"""Whether footage looks ungraded: recorded with a camera's log curve, and never converted for a screen."""

import numpy as np

from faceloom.curation._quality.exposure import measure_shading

_BLACK, _WHITE = 16, 165
"""Grey levels between which all of a log picture stays. S-Log3 puts black at 24, and white paper at 150."""
_GREY, _PALE = 0.05, 0.32
"""The saturation of skin in log footage is between these. Graded talking heads have 0.33 to 0.55, but 0.23 if overexposed."""
_FLAT = 0.45  # the curve also takes a third of the contrast of a face, which dim light does not
_FRAMES = 200  # are enough, of a shot that may last an hour


def looks_ungraded(views: np.ndarray, skin: np.ndarray) -> bool:
    """Whether the grey ``views[T, h, w]`` have neither black nor white, and the ``skin[T, P, 3]`` (RGB, or NaN) is pale.

    Both are needed: dark or plain footage also lacks white, but its skin has colour. Black and white is a look of its own.
    """
    step = max(1, len(views) // _FRAMES)
    views = views[::step]
    skin = skin[::step]
    colours = skin[np.isfinite(skin).all(axis=2)]
    if not len(colours):
        return False
    usual = np.median(colours.astype(np.float32), axis=0)
    darkest, brightest = np.percentile(views, [0.5, 99.5])
    pale = _GREY * usual.max() < np.ptp(usual) < _PALE * usual.max()
    return bool(pale and darkest >= _BLACK and brightest <= _WHITE and np.nanmedian(measure_shading(skin)) < _FLAT)
