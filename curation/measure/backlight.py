"""The measure ``backlight``, which checks that the face itself is lit, however bright its surroundings are."""

import numpy as np
from pydantic import Field

from faceloom.curation.measure.base import Limit
from faceloom.curation.measure.packaged import PackagedMeasure
from faceloom.curation.measure.view import SourceWindow, Window
from faceloom.landmarks.topology import EYES

_SAMPLED_TENTHS = np.array([1, 5, 9])
"""The positions of the sampled frames, in tenths of the window. They are among the frames that the measure ``picture``
reads.
"""
_BOX_MARGIN = 0.2
"""The fraction of the face's box that is ignored on each side, because the box shows background beside the cheeks."""
_EYE_PERCENTILE = 97
"""The percentile of an eye's pixels that stands for its white. In a small face, lower ones are mixed with the lids' skin."""
_EYE_GAIN = 1.5
"""The factor on the brightness of an eye's white. It is large enough for the result to exceed even the highlights of
light skin, so that faces of all skin tones need about the same light to pass.
"""
_SUBPIXEL_BITS = 4
"""The number of fractional bits in the outline of an eye, which may be only a few pixels high."""


class Backlight(PackagedMeasure):
    """A measure of the light on the face. It reads the white of an eye, so that dark skin is not mistaken for dim light."""

    min_light: float | None = Field(70.0, ge=0, le=255)
    """Minimum light on the face, from 0 to 255: the brightness of its highlights, or 1.5 times that of the white of an
    eye if that is more."""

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
    displayed_meanings = {
        "light": "brightness of the highlights in the face, or 1.5 times that of the white of an eye if that is more"
    }
    displayed_reasons = {"dark": "the face is underexposed: the light on it reaches only {}"}
    window_inputs = ()
    cache_tag = "eye whites"
    is_benchmarked = True

    def __call__(self, window: Window) -> dict[str, float | None]:
        """Return the median light on the face in three frames, as the statistic ``light``."""
        positions = _SAMPLED_TENTHS * window.length // 10

        # During curation, read the uncropped source frames. ``record.points`` are the landmarks as fractions of their
        # size. A window that is already stored as a sample has only cropped frames, with landmarks in px.
        if isinstance(window, SourceWindow):
            points = window.record.points[positions, :, :2] * [window.record.width, window.record.height]
            levels = map(measure_light, window.source_frames(positions), points, strict=False)
        else:
            levels = map(measure_light, window.frames_at(positions), window.landmarks_at(positions), strict=False)
        return {"light": float(np.median(list(levels)).round())}


def measure_light(frame: np.ndarray, points: np.ndarray) -> float:
    """Return how well a face is lit, from 0 to 255, or NaN if its middle is outside the frame.

    The white of an eye depends little on the skin tone, but may be shaded, closed or behind sunglasses. So the result is
    never less than the face's highlights. A pixel's brightness is that of its brightest channel.

    Args:
        frame: uint8 RGB ``[H, W, 3]``.
        points: The face's landmarks in px, ``[478, 2]``.
    """
    import cv2

    highlights = _measure_highlights(frame, points)
    if np.isnan(highlights):
        return highlights

    # Read only the larger eye. The far eye of a turned head may overlap the bright background.
    outlines = (points[list(eye.contour)].astype(np.float32) for eye in EYES)
    eye_white = _measure_eye_white(frame, max(outlines, key=cv2.contourArea))
    return min(max(highlights, _EYE_GAIN * eye_white), 255.0)


def _measure_eye_white(frame: np.ndarray, outline: np.ndarray) -> float:
    """Return the brightness of the white inside an eye's outline (float32 ``[N, 2]``, in px), or 0 outside the frame."""
    import cv2

    x, y, width, height = cv2.boundingRect(np.maximum(outline, 0))
    patch = frame[y : y + height, x : x + width]
    if not patch.size:
        return 0.0

    # Landmarks put the centre of the first pixel at 0.5, and OpenCV at 0.
    vertices = np.rint((outline - [x, y] - 0.5) * 2**_SUBPIXEL_BITS).astype(np.int32)
    mask = np.zeros(patch.shape[:2], np.uint8)
    cv2.fillPoly(mask, [vertices], (1,), shift=_SUBPIXEL_BITS)
    pixels = patch[mask > 0]
    return float(np.percentile(pixels.max(axis=1), _EYE_PERCENTILE)) if pixels.size else 0.0


def _measure_highlights(frame: np.ndarray, points: np.ndarray) -> float:
    """Return the 95th percentile of the brightness in the middle of a face, or NaN if that is outside the frame."""
    box_min = points.min(axis=0)
    box_max = points.max(axis=0)
    (x0, y0), (x1, y1) = np.maximum(
        [box_min + _BOX_MARGIN * (box_max - box_min), box_max - _BOX_MARGIN * (box_max - box_min)], 0
    ).astype(int)

    # Read fewer than about 96 rows, so that a large face takes no longer than a small one.
    stride = 1 + (y1 - y0) // 96
    face_centre = frame[y0:y1:stride, x0:x1:stride]
    return float(np.percentile(face_centre.max(axis=2), 95)) if face_centre.size else np.nan
