"""Detect whether footage was upscaled, and by which factor.

Enlarging an image of N lines mirrors its cosine spectrum at N: coefficient N + d is a faint negative of coefficient N −
d, whatever the filter. A soft lens leaves no such *mirror*. An image that was cropped or padded after the enlargement
is not recognised.
"""

from collections.abc import Sequence

import cv2
import numpy as np

_NUM_STRIPS = 96
"""The approximate number of vertical strips into which the columns of a frame are averaged."""
_MAX_MIRROR_OFFSET = 25
"""The largest distance d from a mirror at which coefficients are compared. Lanczos leaves little beyond it."""
_NOISE_LEVELS = 2.0
"""This is added to the local strength of edges before dividing by it, in grey levels."""
_MIN_ORIGINAL_LINES = 100
"""The smallest original size that can be detected."""
_MIN_ENLARGEMENT = 1.4
"""The smallest factor that is searched for. H.264 leaves a mirror of its own at 4 / 3."""
_MIN_CORRELATION_LEAD = 0.1
"""How far a mirror's correlation must exceed that of all rivals. See ``bench.picture``."""


def find_enlargement(frames: Sequence[np.ndarray]) -> float:
    """Return the factor by which ``frames`` (each uint8 grey ``[H, W]``) were enlarged, or 1 if there is no sign of that."""
    side = min(frames[0].shape)
    max_lines = int(side / _MIN_ENLARGEMENT)
    if max_lines <= _MIN_ORIGINAL_LINES:
        return 1.0
    short_axis, long_axis = sorted(
        (_correlate_mirrors(frames), _correlate_mirrors([*map(cv2.transpose, frames)])), key=len
    )
    # Both axes must show the mirror. Sizes are rounded, so the longer axis may be off by a few lines.
    long_indices = np.arange(side) * len(long_axis) // side
    mirrors = np.minimum(short_axis, long_axis.take(long_indices[:, None] + np.arange(-2, 4), mode="clip").max(axis=1))
    strongest = _MIN_ORIGINAL_LINES + int(mirrors[_MIN_ORIGINAL_LINES:max_lines].argmax())
    for lines in (strongest // 2, strongest):  # enlarging leaves a second mirror at 2 N, which may be stronger
        # Borders and a codec's blocks leave a whole series of mirrors, so a real one must stand out from its rivals.
        # These are the sizes between half and twice its own, except those within three lines of it or of either end.
        rivals = np.r_[mirrors[lines // 2 + 4 : lines - 3], mirrors[lines + 4 : 2 * lines - 3]]
        if lines >= _MIN_ORIGINAL_LINES and mirrors[lines] - rivals.max() >= _MIN_CORRELATION_LEAD:
            return float(side / lines)
    return 1.0


def _correlate_mirrors(frames: Sequence[np.ndarray]) -> np.ndarray:
    """Return for each number of lines how well the vertical spectrum is mirrored there, from −1 to 1, as ``[H]``."""
    height, width = frames[0].shape
    step = max(width // _NUM_STRIPS, 1)
    strips = np.hstack([cv2.boxFilter(frame, cv2.CV_32F, (step, 1))[:, step // 2 :: step].copy() for frame in frames])
    curvature = cv2.Sobel(strips, -1, 0, 2, ksize=1)
    # Normalise the second derivative locally, so that no single edge outweighs the rest.
    curvature = curvature / (cv2.GaussianBlur(np.abs(curvature), (1, 0), 0, sigmaY=height / 100) + _NOISE_LEVELS)
    # Compute the cosine transform through an FFT, which works for any height.
    phase = np.exp(-0.5j * np.pi * np.arange(height) / height).astype(np.complex64)
    spectrum = (np.fft.rfft(curvature, 2 * height, axis=0)[:height] * phase[:, None]).real

    # Scale each coefficient to unit length across the strips, so that a dot product is a correlation. The padding
    # allows shifts.
    spectrum = np.pad(
        spectrum / (np.linalg.norm(spectrum, axis=1, keepdims=True) + 1e-9),
        ((_MAX_MIRROR_OFFSET, _MAX_MIRROR_OFFSET), (0, 0)),
    )

    # For all N at once, pair coefficient N − d with N + d, for odd d from 3. A mirror makes their correlation negative.
    pairs = (
        (spectrum[_MAX_MIRROR_OFFSET - d :][:height], spectrum[_MAX_MIRROR_OFFSET + d :][:height])
        for d in range(3, _MAX_MIRROR_OFFSET + 1, 2)
    )
    return np.asarray(-np.mean([np.einsum("ij,ij->i", *pair) for pair in pairs], axis=0))
