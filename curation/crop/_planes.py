"""Crops and scales decoded frames for an encoder, without the way through RGB where that is possible.

The result is always BT.601 in limited range, because some trainers' decoders assume that whatever the file says.
"""

from collections.abc import Iterator, Sequence
from functools import cache
from typing import Any

import av
import cv2
import numpy as np

from faceloom.curation.crop._crop import CropWindow, render_window
from faceloom.curation.footage._exact_rgb import ExactRgbReader
from faceloom.curation.footage.colours import _get_colour_matrix, _is_hdr_or_wide_gamut
from faceloom.curation.footage.video import FrameReader

_FORMATS = frozenset(f"yuv{full}{layout}p" for full in ("", "j") for layout in (420, 422, 444))
_BT601 = 0.299, 0.114
_WEIGHTS = {1: (0.2126, 0.0722), 2: _BT601, 5: _BT601, 6: _BT601}
"""The shares of red and blue in luma, by the number of the matrix in ITU-T H.273."""
_FULL_RANGE = 2
_BLACK = 16
_GREY = 128
_CENTRED = ("mjpeg", "mpeg1video")
"""In other codecs, chroma belongs to the left one of two pixels. A file may say otherwise, but PyAV does not tell."""
_LEFT = {0: (-0.5, 0.0), 90: (0.0, 0.5), 180: (0.5, 0.0), 270: (0.0, -0.5)}
"""By rotation: where that is, in px from the middle of the pixels that share it."""

Picture = av.VideoFrame | np.ndarray
"""In ``yuv420p``, or uint8 RGB ``[H, W, 3]``."""


class FrameCropper:
    """Does what :func:`render_window` does, with the frames of ``reader`` as they are decoded."""

    def __init__(self, reader: FrameReader, window: CropWindow, quick: bool) -> None:
        self._reader = reader
        self._probed = reader._probe
        self._window = window
        self._quick = quick
        self._rgb = ExactRgbReader(reader)

    def read(self, indices: Sequence[int] | np.ndarray) -> Iterator[Picture]:
        """The crops of the frames at ascending ``indices``, which may repeat. Raises like :meth:`FrameReader.frames`."""
        return (self.render(frame, index) for index, frame in self._reader._iter_raw_frames(indices))

    def render(self, frame: av.VideoFrame, index: int) -> Picture:
        """The crop of the source's frame with this ``index``."""
        window = self._window
        if not self._is_plain(frame):
            return render_window(self._rgb.convert(frame, index), window, self._quick)
        luma, *colours = (self._reader._orient_upright(_as_array(plane)) for plane in frame.planes)
        moved = _LEFT[self._probed.rotation_deg]
        if self._probed.codec in _CENTRED or frame.planes[1].width == frame.width:
            moved = 0.0, 0.0
        step = luma.shape[1] // colours[0].shape[1], len(luma) // len(colours[0])
        converted = _convert_to_bt601(
            render_window(luma, window, self._quick),
            [_render_chroma(each, window, step, moved) for each in colours],
            _WEIGHTS[_get_colour_matrix(frame)],
            full=frame.color_range == _FULL_RANGE or "j" in frame.format.name,
        )
        crop = av.VideoFrame(*window.size, "yuv420p")
        (x0, x1) = window.valid_x0x1
        y, u, v = map(_as_array, crop.planes)
        y[:], u[:], v[:] = converted
        y[:, :x0] = y[:, x1:] = _BLACK
        for chroma in (u, v):
            chroma[:, : x0 // 2] = chroma[:, (x1 + 1) // 2 :] = _GREY
        return crop

    def _is_plain(self, frame: av.VideoFrame) -> bool:
        """Whether the frame has three planes of bytes, the colours of SDR, and its displayed size with even sides."""
        probed = self._probed
        size = (frame.width, frame.height)
        return (
            frame.format.name in _FORMATS
            and _get_colour_matrix(frame) in _WEIGHTS
            and not _is_hdr_or_wide_gamut(frame)
            and probed.rotation_deg in _LEFT
            and (size[::-1] if probed.rotation_deg % 180 else size) == (probed.width, probed.height)
            and all(part.aspect == 1 for part in probed.parts)
            and not any(side % 2 for side in (*size, *self._window.size))
            and frame.planes[0].line_size > 0
        )


def _as_array(plane: Any) -> np.ndarray:
    return np.frombuffer(plane, np.uint8).reshape(-1, plane.line_size)[: plane.height, : plane.width]


def _render_chroma(
    plane: np.ndarray, window: CropWindow, step: tuple[int, int], moved: tuple[float, float]
) -> np.ndarray:
    """The crop of a ``plane`` with one value for ``step`` px in x and y, at half the window's size.

    A crop may begin between two values, so it is warped, not resized.
    """
    x, y, w, h = window._region
    first = x // step[0], y // step[1]
    inside = plane[first[1] : -(-(y + h) // step[1]), first[0] : -(-(x + w) // step[0])].astype(np.float32)
    scale = np.divide((window.w, window.h), window.size)
    stride = 2 * scale / step
    # Where the first value of the result lies: in source px from the frame's corner, then among the values inside.
    start = (window.x, window.y) + scale * np.add(1, _LEFT[0])
    start = (start - moved) / step - 0.5 - first
    if (box := np.maximum(1, (stride + 0.25).astype(int))).max() > 1:  # against aliasing
        inside = cv2.blur(inside, box.tolist(), borderType=cv2.BORDER_REPLICATE)
        start += (1 - box % 2) / 2
    warp = np.column_stack([np.diag(stride), start])
    size = (window.size[0] // 2, window.size[1] // 2)
    flags = cv2.INTER_LINEAR | cv2.WARP_INVERSE_MAP
    return np.asarray(cv2.warpAffine(inside, warp, size, flags=flags, borderMode=cv2.BORDER_REPLICATE))


def _convert_to_bt601(
    luma: np.ndarray, chroma: list[np.ndarray], weights: tuple[float, float], *, full: bool
) -> tuple[np.ndarray, np.ndarray, np.ndarray]:
    """The uint8 planes for ``luma`` uint8 ``[H, W]`` and twice ``chroma`` float32 ``[H / 2, W / 2]``."""
    to_y, to_u, to_v = _find_conversion(weights, full)

    def mix(row: list[float], depth: int) -> np.ndarray:
        return np.asarray(cv2.addWeighted(chroma[0], row[1], chroma[1], row[2], row[3], dtype=depth))

    if full or weights != _BT601:
        added = cv2.resize(mix(to_y, cv2.CV_32F), luma.shape[::-1], interpolation=cv2.INTER_LINEAR)
        luma = cv2.addWeighted(luma, to_y[0], added, 1, 0, dtype=cv2.CV_8U)
    return luma, mix(to_u, cv2.CV_8U), mix(to_v, cv2.CV_8U)


@cache
def _find_conversion(weights: tuple[float, float], full: bool) -> list[list[float]]:
    """The matrix ``[3, 4]`` from Y, U, V and 1 to BT.601. It is rounded, so that it is the same on all machines."""
    return list((_from_rgb(_BT601, False) @ np.linalg.inv(_from_rgb(weights, full)))[:3].round(6).tolist())


def _from_rgb(weights: tuple[float, float], full: bool) -> np.ndarray:
    """The affine matrix ``[4, 4]`` from red, green and blue in [0, 1] to the stored Y, U and V."""
    red, blue = weights
    y = np.array([red, 1 - red - blue, blue])
    u = (np.eye(3)[2] - y) / (2 - 2 * blue)
    v = (np.eye(3)[0] - y) / (2 - 2 * red)
    black, of_luma, of_chroma = (0, 255, 255) if full else (_BLACK, 219, 224)
    return np.array([[*of_luma * y, black], [*of_chroma * u, _GREY], [*of_chroma * v, _GREY], [0, 0, 0, 1]])
