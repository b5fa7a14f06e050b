"""Crop and scale decoded frames for a video encoder, directly on their YUV planes where possible instead of through RGB.

A YUV result is always BT.601 in limited range, because some trainers' decoders assume that regardless of the file's
metadata. Here, ``window`` is the crop rectangle, in source px of the upright frame, with the output ``size``. Its
``region`` is the part of the source that it shows, without the bars, and ``valid_x0x1`` is the range of output columns
between them. A reader's ``probe`` holds the video's metadata, such as its codec, rotation and displayed size.
"""

from collections.abc import Iterator, Sequence
from functools import cache
from typing import Any

import av
import cv2
import numpy as np

from faceloom.curation.crop.window import CropWindow, render_window
from faceloom.video.colours import get_colour_matrix, is_hdr_or_wide_gamut
from faceloom.video.exact_rgb import ExactRgbReader
from faceloom.video.frame_reader import FrameReader

_PLANAR_FORMATS = frozenset(f"yuv{full}{layout}p" for full in ("", "j") for layout in (420, 422, 444))
"""The 8-bit planar pixel formats that can be cropped without a conversion to RGB."""
_BT601 = 0.299, 0.114
"""The weights of red and blue in BT.601's luma."""
_LUMA_WEIGHTS = {1: (0.2126, 0.0722), 2: _BT601, 5: _BT601, 6: _BT601}
"""The weights of red and blue in luma, by the number of the colour matrix in ITU-T H.273."""
_FULL_RANGE = 2
"""The value of a frame's ``color_range`` that means full range."""
_BLACK = 16
"""The luma of black in limited range."""
_GREY = 128
"""The chroma value that means no colour."""
_CENTRED_CHROMA_CODECS = ("mjpeg", "mpeg1video")
"""The codecs whose chroma samples lie midway between two pixels.

In other codecs, they belong to the left pixel. A file may declare otherwise, but PyAV does not expose that.
"""
_LEFT_CHROMA_OFFSETS = {0: (-0.5, 0.0), 90: (0.0, 0.5), 180: (0.5, 0.0), 270: (0.0, -0.5)}
"""The x and y offset in px of a left-sited chroma sample from the middle of its pixels, by the video's rotation in
degrees.
"""

Picture = av.VideoFrame | np.ndarray
"""A cropped frame: a ``yuv420p`` video frame, or a uint8 RGB array ``[H, W, 3]``."""


class FrameCropper:
    """Crops and resizes the frames of a video as they come from the decoder, with the geometry of :func:`render_window`.

    Args:
        quick: Use the faster shrinking of :func:`render_window`.
    """

    def __init__(self, reader: FrameReader, window: CropWindow, quick: bool) -> None:
        self._reader = reader
        self._probed = reader.probe
        self._window = window
        self._quick = quick
        self._rgb = ExactRgbReader(reader)

    def read(self, indices: Sequence[int] | np.ndarray) -> Iterator[Picture]:
        """Return an iterator over the crops of the frames at ``indices``, which must be ascending and may repeat.

        The iterator raises the errors of :meth:`FrameReader.frames` if a frame cannot be decoded.
        """
        return (self.render(frame, index) for index, frame in self._reader.iter_raw_frames(indices))

    def render(self, frame: av.VideoFrame, index: int) -> Picture:
        """Crop and resize one decoded frame, to ``yuv420p`` if its format allows that, and otherwise to RGB.

        Args:
            index: The frame's index in the source.
        """
        window = self._window
        if not self._can_crop_planes(frame):
            return render_window(self._rgb.convert(frame, index), window, self._quick)
        luma, *chroma_planes = (self._reader.orient_upright(_as_array(plane)) for plane in frame.planes)

        # Find where the chroma samples lie after the rotation. Planes of full width (4:4:4) have no offset.
        chroma_offset = _LEFT_CHROMA_OFFSETS[self._probed.rotation_deg]
        if self._probed.codec in _CENTRED_CHROMA_CODECS or frame.planes[1].width == frame.width:
            chroma_offset = 0.0, 0.0
        subsampling = luma.shape[1] // chroma_planes[0].shape[1], len(luma) // len(chroma_planes[0])

        # Crop each plane, and then convert the colours. FFmpeg's ``yuvj`` formats imply full range.
        converted = _convert_to_bt601(
            render_window(luma, window, self._quick),
            [_render_chroma(plane, window, subsampling, chroma_offset) for plane in chroma_planes],
            _LUMA_WEIGHTS[get_colour_matrix(frame)],
            is_full_range=frame.color_range == _FULL_RANGE or "j" in frame.format.name,
        )

        # Copy the planes into a new frame, and paint the bars black.
        crop = av.VideoFrame(*window.size, "yuv420p")
        (x0, x1) = window.valid_x0x1
        y, u, v = map(_as_array, crop.planes)
        y[:], u[:], v[:] = converted
        y[:, :x0] = y[:, x1:] = _BLACK
        for chroma in (u, v):
            chroma[:, : x0 // 2] = chroma[:, (x1 + 1) // 2 :] = _GREY
        return crop

    def _can_crop_planes(self, frame: av.VideoFrame) -> bool:
        """Return whether the frame can be cropped in YUV.

        It needs three 8-bit planes, SDR colours, its displayed size, square pixels, and even sides in both input and
        output.
        """
        probed = self._probed
        size = (frame.width, frame.height)

        # ``probed.parts`` are the sections of a video whose frame size may change, and ``aspect`` is the shape of their
        # pixels. A negative ``line_size`` means that the rows are stored bottom up, which :func:`_as_array` cannot
        # read.
        return (
            frame.format.name in _PLANAR_FORMATS
            and get_colour_matrix(frame) in _LUMA_WEIGHTS
            and not is_hdr_or_wide_gamut(frame)
            and probed.rotation_deg in _LEFT_CHROMA_OFFSETS
            and (size[::-1] if probed.rotation_deg % 180 else size) == (probed.width, probed.height)
            and all(part.aspect == 1 for part in probed.parts)
            and not any(side % 2 for side in (*size, *self._window.size))
            and frame.planes[0].line_size > 0
        )


def _as_array(plane: Any) -> np.ndarray:
    """Return a view of a PyAV plane as uint8 ``[height, width]``, without the padding of its rows."""
    return np.frombuffer(plane, np.uint8).reshape(-1, plane.line_size)[: plane.height, : plane.width]


def _render_chroma(
    plane: np.ndarray, window: CropWindow, subsampling: tuple[int, int], chroma_offset: tuple[float, float]
) -> np.ndarray:
    """Crop a chroma plane and scale it to half of ``window.size``, as float32.

    A crop may begin between two chroma samples, so the plane is warped rather than resized.

    Args:
        subsampling: The number of px per chroma sample, in x and y.
        chroma_offset: The x and y offset in px of each sample from the middle of its pixels.
    """
    # Take the chroma samples that the crop touches. ``-(-a // b)`` rounds up.
    x, y, w, h = window.region
    first_sample = x // subsampling[0], y // subsampling[1]
    samples = plane[
        first_sample[1] : -(-(y + h) // subsampling[1]), first_sample[0] : -(-(x + w) // subsampling[0])
    ].astype(np.float32)

    # ``scale`` is in source px per output px. The result has one sample for every 2 output px, so ``stride`` is in
    # source samples per output sample.
    scale = np.divide((window.w, window.h), window.size)
    stride = 2 * scale / subsampling
    # Locate the first sample of the result: first in source px from the frame's corner, and then as an index into
    # `samples`. It belongs to the left of its 2 × 2 output px, so it lies at (0.5, 1) output px from the crop's corner.
    start = (window.x, window.y) + scale * np.add(1, _LEFT_CHROMA_OFFSETS[0])
    start = (start - chroma_offset) / subsampling - 0.5 - first_sample
    if (kernel_size := np.maximum(1, (stride + 0.25).astype(int))).max() > 1:  # blur to prevent aliasing
        samples = cv2.blur(samples, kernel_size.tolist(), borderType=cv2.BORDER_REPLICATE)

        # A box filter of even size shifts the image by half a sample.
        start += (1 - kernel_size % 2) / 2
    warp = np.column_stack([np.diag(stride), start])
    size = (window.size[0] // 2, window.size[1] // 2)
    flags = cv2.INTER_LINEAR | cv2.WARP_INVERSE_MAP
    return np.asarray(cv2.warpAffine(samples, warp, size, flags=flags, borderMode=cv2.BORDER_REPLICATE))


def _convert_to_bt601(
    luma: np.ndarray, chroma: list[np.ndarray], weights: tuple[float, float], *, is_full_range: bool
) -> tuple[np.ndarray, np.ndarray, np.ndarray]:
    """Convert YUV planes to BT.601 in limited range, and return Y, U and V as uint8.

    Args:
        luma: uint8 ``[H, W]``.
        chroma: The U and V planes, each float32 ``[H / 2, W / 2]``.
        weights: The weights of red and blue in the source's luma.
    """
    to_y, to_u, to_v = _compute_conversion_matrix(weights, is_full_range)

    def mix_chroma(row: list[float], depth: int) -> np.ndarray:
        return np.asarray(cv2.addWeighted(chroma[0], row[1], chroma[1], row[2], row[3], dtype=depth))

    # Luma changes only if the range or the matrix does, and then also depends on chroma. U and V never depend on luma,
    # so ``mix_chroma`` ignores the first entry of a row.
    if is_full_range or weights != _BT601:
        chroma_term = cv2.resize(mix_chroma(to_y, cv2.CV_32F), luma.shape[::-1], interpolation=cv2.INTER_LINEAR)
        luma = cv2.addWeighted(luma, to_y[0], chroma_term, 1, 0, dtype=cv2.CV_8U)
    return luma, mix_chroma(to_u, cv2.CV_8U), mix_chroma(to_v, cv2.CV_8U)


@cache
def _compute_conversion_matrix(weights: tuple[float, float], is_full_range: bool) -> list[list[float]]:
    """Return the matrix ``[3, 4]`` that maps a source's (Y, U, V, 1) to BT.601 in limited range.

    It is rounded, so that it is the same on all machines. ``weights`` are those of red and blue in the source's luma.
    """
    return list(
        (_make_rgb_to_yuv_matrix(_BT601, False) @ np.linalg.inv(_make_rgb_to_yuv_matrix(weights, is_full_range)))[:3]
        .round(6)
        .tolist()
    )


def _make_rgb_to_yuv_matrix(weights: tuple[float, float], is_full_range: bool) -> np.ndarray:
    """Return the affine matrix ``[4, 4]`` from RGB in [0, 1] to 8-bit YUV, for the given luma weights of red and blue."""
    red, blue = weights
    y = np.array([red, 1 - red - blue, blue])
    u = (np.eye(3)[2] - y) / (2 - 2 * blue)
    v = (np.eye(3)[0] - y) / (2 - 2 * red)
    black, luma_range, chroma_range = (0, 255, 255) if is_full_range else (_BLACK, 219, 224)
    return np.array([[*luma_range * y, black], [*chroma_range * u, _GREY], [*chroma_range * v, _GREY], [0, 0, 0, 1]])
