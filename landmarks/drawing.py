"""Draw face landmarks as an image: lines for the eyes, brows and lips, and dots for the pupils and the nose.

This image is the input of the *landmark guider*, the model that encodes it for the video model. A *style* is a table of
landmark indices and colours in drawing order, taken from published inference code:

- ``a1_3d``: SkyReels-A1's driving frames (``media_pipe/draw_util.py``, ``renderer.py``).
- ``a1_2d``: SkyReels-A1's reference frame (``media_pipe/draw_util_2d.py``), without the head and iris lines, which its
  inference switches off.
- ``fye``: Follow-Your-Emoji (``media_pipe/draw_util.py``), which has only the inner lips.

No style shows the oval of the face, which would reveal the identity of the driving face. Follow-Your-Emoji draws one
first, but in black, so it is visible only over a frame. What SkyReels-A1 calls its oval in 3-D is a black polyline
along the right eye. Most of it has the colour of the eye, but two edges stay black. It is drawn before the left eye,
and the rest of the right eye after it.
"""

from dataclasses import dataclass

import cv2
import numpy as np
from numpy.typing import NDArray

from faceloom.array_types import AnyFloats
from faceloom.landmarks.record import POINTS

RGB = tuple[int, int, int]
Line = tuple[RGB, tuple[int, ...]]
"""A polyline: its colour, and the indices of the landmarks that it joins."""
Dot = tuple[RGB, int, int]
"""A square dot: its colour, the index of its landmark, and its side in px."""


@dataclass(frozen=True)
class Style:
    """The lines and dots of a drawing, in drawing order. Sizes are in px of an image that is 480 px high."""

    lines: tuple[Line, ...]
    dots: tuple[Dot, ...]


# "Right" and "left" are the person's own. In the image they are swapped.
RIGHT_EYE_COLOUR = (10, 200, 180)
RIGHT_BROW_COLOUR = (10, 220, 180)
RIGHT_PUPIL_COLOUR = (10, 200, 250)
LEFT_EYE_COLOUR = (180, 200, 10)
LEFT_BROW_COLOUR = (180, 220, 10)
LEFT_PUPIL_COLOUR = (250, 200, 10)
_BLACK = (0, 0, 0)
GREY = (200, 200, 200)
WHITE = (255, 255, 255)
_RED = (255, 0, 0)

# In each lip contour, the first row is the right half and the second is the left half.
OUTER_LOWER_LIP: tuple[Line, ...] = (
    ((10, 180, 20), (61, 146, 91, 181, 84, 17)),
    ((20, 10, 180), (17, 314, 405, 321, 375, 291)),
)
INNER_LOWER_LIP: tuple[Line, ...] = (
    ((100, 100, 30), (78, 95, 88, 178, 87, 14)),
    ((100, 150, 50), (14, 317, 402, 318, 324, 308)),
)
OUTER_UPPER_LIP: tuple[Line, ...] = (
    ((20, 80, 100), (61, 185, 40, 39, 37, 0)),
    ((80, 100, 20), (0, 267, 269, 270, 409, 291)),
)
INNER_UPPER_LIP: tuple[Line, ...] = (
    ((120, 100, 200), (78, 191, 80, 81, 82, 13)),
    ((150, 120, 100), (13, 312, 311, 310, 415, 308)),
)
_LIPS = OUTER_LOWER_LIP + INNER_LOWER_LIP + OUTER_UPPER_LIP + INNER_UPPER_LIP

# These are MediaPipe's stock connections, with the lower and the upper edge of each eye and brow.
_STOCK_LEFT_EYE: tuple[Line, ...] = (
    (LEFT_EYE_COLOUR, (263, 249, 390, 373, 374, 380, 381, 382, 362)),
    (LEFT_EYE_COLOUR, (263, 466, 388, 387, 386, 385, 384, 398, 362)),
)
_STOCK_RIGHT_EYE: tuple[Line, ...] = (
    (RIGHT_EYE_COLOUR, (33, 7, 163, 144, 145, 153, 154, 155, 133)),
    (RIGHT_EYE_COLOUR, (33, 246, 161, 160, 159, 158, 157, 173, 133)),
)
_STOCK_LEFT_BROW: tuple[Line, ...] = (
    (LEFT_BROW_COLOUR, (276, 283, 282, 295, 285)),
    (LEFT_BROW_COLOUR, (300, 293, 334, 296, 336)),
)
_STOCK_RIGHT_BROW: tuple[Line, ...] = (
    (RIGHT_BROW_COLOUR, (46, 53, 52, 65, 55)),
    (RIGHT_BROW_COLOUR, (70, 63, 105, 66, 107)),
)
# The oval runs from temple to temple below the chin, and leaves the forehead open.
_OVAL: tuple[Line, ...] = (
    (_BLACK, (251, 389, 356, 454, 323, 361, 288, 397, 365, 379, 378, 400, 377, 152)),
    (_BLACK, (152, 148, 176, 149, 150, 136, 172, 58, 132, 93, 234, 127, 162, 21)),
)

STYLES = {
    "a1_3d": Style(
        lines=(
            (RIGHT_EYE_COLOUR, (144, 145, 153, 154, 155)),
            (_BLACK, (155, 157)),
            (RIGHT_EYE_COLOUR, (157, 158, 159, 160, 161)),
            (_BLACK, (161, 33)),
            (RIGHT_EYE_COLOUR, (33, 7, 163, 144)),
            (LEFT_EYE_COLOUR, (362, 382, 381, 380, 374, 373, 390, 249, 263, 466, 388, 387, 386, 385, 384, 398, 362)),
            (LEFT_BROW_COLOUR, (285, 295, 282, 283, 276)),
            (LEFT_BROW_COLOUR, (336, 296, 334, 293, 300)),
            (RIGHT_EYE_COLOUR, (155, 133, 173, 157)),
            (RIGHT_EYE_COLOUR, (161, 246, 33)),
            (RIGHT_BROW_COLOUR, (46, 53, 52, 65, 55)),
            (RIGHT_BROW_COLOUR, (70, 63, 105, 66, 107)),
            *_LIPS,
        ),
        dots=((RIGHT_PUPIL_COLOUR, 468, 3), (LEFT_PUPIL_COLOUR, 473, 3), (WHITE, 4, 5)),
    ),
    "a1_2d": Style(
        lines=_STOCK_LEFT_EYE + _STOCK_RIGHT_EYE + _STOCK_LEFT_BROW + _STOCK_RIGHT_BROW + _LIPS,
        dots=((RIGHT_PUPIL_COLOUR, 468, 2), (LEFT_PUPIL_COLOUR, 473, 2), (GREY, 4, 4)),
    ),
    "fye": Style(
        lines=_OVAL
        + _STOCK_LEFT_EYE
        + _STOCK_LEFT_BROW
        + _STOCK_RIGHT_EYE
        + _STOCK_RIGHT_BROW
        + INNER_LOWER_LIP
        + INNER_UPPER_LIP,
        dots=((_RED, 473, 6), (_RED, 468, 6)),
    ),
}


def draw(points_px: AnyFloats, height: int, width: int, style: str = "a1_3d") -> NDArray[np.uint8]:
    """Draw one frame's landmarks ``points_px[478, 2]`` on black, and return an RGB image ``[height, width, 3]``.

    :func:`draw_clip` describes the drawing rules.
    """
    return np.asarray(draw_clip(points_px[None], height, width, style)[0])


def draw_clip(points_px: AnyFloats, height: int, width: int, style: str = "a1_3d") -> NDArray[np.uint8]:
    """Draw each frame of ``points_px[T, 478, 2]`` on black, and return RGB images ``[T, height, width, 3]``.

    A line segment is left out if one of its ends is outside the image or NaN (an unknown landmark or a missing face).
    The thickness of lines is round(height / 480), but at least 1, and the style's dot sizes are multiplied by it.
    OpenCV draws a line of thickness 2 three pixels wide, and one of thickness 3 five pixels wide.

    Raises:
        ValueError: If the style is unknown, or the points have another shape.
    """
    canvas = np.zeros((len(points_px), height, width, 3), dtype=np.uint8)
    draw_in_place(canvas, points_px, style)
    return canvas


def draw_on(frame: NDArray[np.uint8], points_px: AnyFloats, style: str = "a1_3d") -> NDArray[np.uint8]:
    """Return a copy of the RGB ``frame[H, W, 3]`` with ``points_px[478, 2]`` drawn over it, as in :func:`draw_clip`."""
    canvas = np.array(frame, order="C")
    draw_in_place(canvas[None], points_px[None], style)
    return canvas


def draw_in_place(canvas: NDArray[np.uint8], points_px: AnyFloats, style: str, thickness: int = 0) -> None:
    """Draw ``points_px[T, 478, 2]`` into ``canvas[T, H, W, 3]``. A ``thickness`` of 0 is derived from the height."""
    if style not in STYLES:
        raise ValueError(f"unknown drawing style {style!r}; choose one of {', '.join(STYLES)}")
    num_frames, height, width, _ = canvas.shape
    if points_px.shape != (num_frames, POINTS, 2):
        raise ValueError(f"points_px must be {[num_frames, POINTS, 2]}, not {list(points_px.shape)}")
    # Lines are one pixel thick at a height of 480 px. A larger image then looks the same after it is scaled down.
    thickness = thickness or max(1, round(height / 480))
    size = np.array([width, height])
    is_inside = np.all((points_px >= 0) & (points_px <= size), axis=-1)

    # Points on the right or bottom edge move onto the last pixel. Points that are outside or NaN become 0, so that they
    # can be cast to integers; they are not drawn.
    pixels = np.minimum(np.where(is_inside[..., None], points_px, 0), size - 1).astype(np.int32)

    for colour, line in STYLES[style].lines:
        vertices = np.take(pixels, line, axis=1)
        is_vertex_inside = np.take(is_inside, line, axis=1)
        is_edge_drawn = is_vertex_inside[:, :-1] & is_vertex_inside[:, 1:]
        is_complete = np.asarray(is_edge_drawn.all(axis=1))
        for t in range(num_frames):
            polylines = (
                [vertices[t]] if is_complete[t] else [vertices[t, i : i + 2] for i in np.flatnonzero(is_edge_drawn[t])]
            )
            # One call draws the same pixels as cv2.line on each edge, but has the overhead of a call only once.
            cv2.polylines(canvas[t], polylines, False, colour, thickness)

    for colour, landmark, base_side in STYLES[style].dots:
        side = base_side * thickness
        for t in np.flatnonzero(is_inside[:, landmark]).tolist():
            x, y = pixels[t, landmark].tolist()
            top = y - side // 2
            left = x - side // 2
            canvas[t, max(top, 0) : top + side, max(left, 0) : left + side] = colour
