"""The measure ``backlight``: whether the face itself has light, however bright its surroundings are."""

import numpy as np
from pydantic import Field

from faceloom.curation.measure.base import Limit, Measure
from faceloom.curation.measure.view import SourceWindow, Window

_LOOKS = np.array([1, 5, 9])  # in tenths of the window: the measure `picture` has just read these frames
_MARGIN = 0.2  # of the face's box; beside the cheeks, it shows the background


class Backlight(Measure):
    """Judges the highlights inside the face. Eyes, teeth and the sheen of the skin depend least on its tone."""

    min_light: float | None = Field(70.0, ge=0, le=255)
    """Least level, 0 to 255, of the highlights inside the face."""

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
        """The median of three frames."""
        at = _LOOKS * window.length // 10
        if isinstance(window, SourceWindow):
            points = window.record.points[at, :, :2] * [window.record.width, window.record.height]
            levels = map(measure_highlights, window.source_frames(at), points)
        else:
            levels = map(measure_highlights, window._frames(at), window._landmarks(at))
        return {"light": float(np.median(list(levels)).round())}


def measure_highlights(frame: np.ndarray, points: np.ndarray) -> float:
    """For the face at ``points[478, 2]``, in px of ``frame`` (uint8 RGB ``[H, W, 3]``); NaN if it is outside."""
    low = points.min(axis=0)
    high = points.max(axis=0)
    (x0, y0), (x1, y1) = np.maximum([low + _MARGIN * (high - low), high - _MARGIN * (high - low)], 0).astype(int)
    step = 1 + (y1 - y0) // 96
    middle = frame[y0:y1:step, x0:x1:step]
    return float(np.percentile(middle.max(axis=2), 95)) if middle.size else np.nan
