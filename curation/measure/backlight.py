"""The measure ``backlight``, which checks that the face itself is lit, however bright its surroundings are.

A *measure* is a plug-in that scores *windows*, which are a few seconds of one face that may become a training sample.
Its :class:`Limit` names a filter, the statistic that it checks, and the setting with its threshold.
"""

import numpy as np
from pydantic import Field

from faceloom.curation.measure.base import Limit, Measure
from faceloom.curation.measure.view import SourceWindow, Window

_SAMPLED_TENTHS = np.array([1, 5, 9])
"""The positions of the sampled frames, in tenths of the window. They are among the frames that the measure ``picture``
reads.
"""
_BOX_MARGIN = 0.2
"""The fraction of the face's box that is ignored on each side, because the box shows background beside the cheeks."""


class Backlight(Measure):
    """A measure of the highlights inside the face. Eyes, teeth and the sheen of the skin depend least on the skin tone."""

    min_light: float | None = Field(70.0, ge=0, le=255)
    """Minimum brightness of the highlights inside the face, from 0 to 255."""

    name = "backlight"
    statistics = {"light": ("levels", "95th percentile of the brightness in the middle of the face")}
    limits = (
        Limit(
            "dark",
            "light",
            at_least="min_light",
            says="the face is in the dark: its highlights reach {}",
            label="face in the dark",
        ),
    )

    def __call__(self, window: Window) -> dict[str, float | None]:
        """Return the median highlight level of three frames, as the statistic ``light``."""
        positions = _SAMPLED_TENTHS * window.length // 10

        # During curation, read the uncropped source frames. ``record.points`` are the landmarks as fractions of their
        # size. A window that is already stored as a sample has only cropped frames, with landmarks in px.
        if isinstance(window, SourceWindow):
            points = window.record.points[positions, :, :2] * [window.record.width, window.record.height]
            levels = map(measure_highlights, window.source_frames(positions), points)
        else:
            levels = map(measure_highlights, window.frames_at(positions), window.landmarks_at(positions))
        return {"light": float(np.median(list(levels)).round())}


def measure_highlights(frame: np.ndarray, points: np.ndarray) -> float:
    """Return the 95th percentile of the brightness, 0 to 255, in the middle of a face, or NaN if that is outside the
    frame.

    A pixel's brightness is that of its brightest channel.

    Args:
        frame: uint8 RGB ``[H, W, 3]``.
        points: The face's landmarks in px, ``[478, 2]``.
    """
    box_min = points.min(axis=0)
    box_max = points.max(axis=0)
    (x0, y0), (x1, y1) = np.maximum(
        [box_min + _BOX_MARGIN * (box_max - box_min), box_max - _BOX_MARGIN * (box_max - box_min)], 0
    ).astype(int)

    # Read fewer than about 96 rows, so that a large face takes no longer than a small one.
    stride = 1 + (y1 - y0) // 96
    face_centre = frame[y0:y1:stride, x0:x1:stride]
    return float(np.percentile(face_centre.max(axis=2), 95)) if face_centre.size else np.nan
