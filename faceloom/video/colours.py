"""Convert decoded frames to RGB with the colours that an SDR screen should show.

Phones record HDR by default, with the HLG or PQ transfer curve. Such footage looks grey if it is read as SDR. This
module therefore computes its linear light according to ITU-R BT.2100, tone-maps that to the SDR range, and converts it
to the BT.709 primaries. The conversion is applied through a 3D lookup table.
"""

import functools
import tempfile

import av
import cv2
import numpy as np
from av.filter import Graph
from av.video.reformatter import ColorPrimaries, ColorTrc, VideoReformatter
from numpy.typing import NDArray

HDR: dict[int, str] = {ColorTrc.ARIB_STD_B67: "hlg", ColorTrc.SMPTE2084: "pq"}
"""Maps the code of each HDR transfer curve, as frames state it, to its name in a sample's ``meta.json``."""

# Reference white, such as a sheet of paper, has 203 cd/m² in HDR (BT.2408), and is full white in SDR. Up to the knee,
# at three quarters of that, SDR shows the same light as HDR. Brighter values, up to the 1000 cd/m² that phones record,
# are compressed into the remaining quarter.
_WHITE_NITS = 203.0
_PEAK_NITS = 1000.0
_KNEE = 0.75
_SDR_GAMMA = 2.4  # BT.1886
_ADOBE = -1
"""A made-up code for the primaries of Adobe RGB, which have none in ITU-T H.273."""
_ADOBE_GAMMA = 563 / 256
"""The gamma of Adobe RGB (1998)."""

# Chromaticities of red, green and blue. All have the white point D65.
_GAMUTS: dict[int, tuple[tuple[float, float], ...]] = {
    ColorPrimaries.BT709: ((0.640, 0.330), (0.300, 0.600), (0.150, 0.060)),
    ColorPrimaries.BT2020: ((0.708, 0.292), (0.170, 0.797), (0.131, 0.046)),
    ColorPrimaries.SMPTE432: ((0.680, 0.320), (0.265, 0.690), (0.150, 0.060)),  # Display P3
    _ADOBE: ((0.640, 0.330), (0.210, 0.710), (0.150, 0.060)),
}
_D65 = (0.3127, 0.3290)
_LUT_SIZE = 33
"""The number of grid points per colour channel in the 3D lookup table."""
# The codes of YUV matrices in ITU-T H.273. FFmpeg reads an unstated matrix as BT.601.
_BT709 = 1
_UNSTATED = 2
_BT2020 = 9
_MIN_OPAQUE_ALPHA = 250
"""The lowest alpha value that counts as opaque. Lossy codecs do not preserve 255 exactly."""


class RgbConverter:
    """Converts the frames of one video to SDR RGB. SDR frames in BT.709 or BT.601 skip the lookup table."""

    def __init__(self) -> None:
        self.transparent = False
        """Whether any frame converted so far had transparent parts."""
        self._to_rgba = VideoReformatter()
        self._to_rgb = VideoReformatter()
        self._to_16_bit = VideoReformatter()
        self._table: Graph | None = None
        """The filter graph that applies the lookup table, which is built when a frame first needs it."""
        self._lut_key: tuple[int, ...] = ()
        """The transfer curve, primaries, width and height for which the lookup table's filter graph was built."""

    def __call__(self, frame: av.VideoFrame) -> np.ndarray:
        """Return a frame as uint8 RGB ``[H, W, 3]``, in its stored size and orientation. Transparent parts become white."""
        if not (frame.format.is_rgb or frame.format.has_palette):
            frame.colorspace = get_colour_matrix(frame)
        opacity = self._extract_alpha(frame)
        if is_hdr_or_wide_gamut(frame):
            frame = self._convert_to_sdr(frame)
        pixels: np.ndarray = self._to_rgb.reformat(frame, format="rgb24", threads=1).to_ndarray()
        if opacity is not None:
            self.transparent = True
            pixels = 255 - cv2.multiply(255 - pixels, cv2.merge([opacity] * 3), scale=1 / 255)
        return pixels

    def _extract_alpha(self, frame: av.VideoFrame) -> np.ndarray | None:
        """Return the alpha channel of a frame as uint8 ``[H, W]``, or None if the whole frame is opaque."""
        pixel_format = frame.format
        if not pixel_format.has_palette and len(pixel_format.components) not in (2, 4):
            return None
        opacity = np.ascontiguousarray(self._to_rgba.reformat(frame, format="rgba", threads=1).to_ndarray()[..., 3])
        is_alpha_unused = pixel_format.is_rgb and not opacity.any()  # 32-bit RGB may leave the fourth byte at 0
        return None if is_alpha_unused or int(opacity.min()) >= _MIN_OPAQUE_ALPHA else opacity

    def _convert_to_sdr(self, frame: av.VideoFrame) -> av.VideoFrame:
        """Convert an HDR or wide-gamut frame to SDR in BT.709, as 16-bit planar RGB."""
        lut_key = (frame.color_trc, frame.color_primaries, frame.width, frame.height)
        if self._table is None or self._lut_key != lut_key:
            self._table = _build_lut_graph(frame.color_trc, frame.color_primaries, frame.width, frame.height)
            self._lut_key = lut_key
        self._table.push(self._to_16_bit.reformat(frame, format=_LUT_PIXEL_FORMAT, threads=1))
        sdr_frame = self._table.pull()
        assert isinstance(sdr_frame, av.VideoFrame)
        return sdr_frame


_LUT_PIXEL_FORMAT = "gbrp16le"


def is_hdr_or_wide_gamut(frame: av.VideoFrame) -> bool:
    """Return whether a frame has an HDR transfer curve, or the primaries of BT.2020 or Display P3."""
    return frame.color_primaries in (ColorPrimaries.BT2020, ColorPrimaries.SMPTE432) or frame.color_trc in HDR


def get_colour_matrix(frame: av.VideoFrame) -> int:
    """Return the H.273 code of the frame's YUV matrix, which is guessed if the frame states none."""
    return _guess_colour_matrix(frame) if frame.colorspace == _UNSTATED else frame.colorspace


def _guess_colour_matrix(frame: av.VideoFrame) -> int:
    """Guess the YUV matrix of a frame that states none.

    HDR and BT.2020 primaries imply BT.2020. HD frames, in landscape or portrait, get BT.709 unless they have SD
    primaries. For other frames the matrix stays unstated.
    """
    if frame.color_primaries == ColorPrimaries.BT2020 or frame.color_trc in HDR:
        return _BT2020
    short_side, long_side = sorted((frame.width, frame.height))
    has_sd_primaries = frame.color_primaries in (ColorPrimaries.BT470BG, ColorPrimaries.SMPTE170M)
    return _BT709 if (long_side >= 1280 or short_side > 576) and not has_sd_primaries else _UNSTATED


def _build_lut_graph(curve: int, primaries: int, width: int, height: int) -> Graph:
    """Build an FFmpeg filter graph that converts frames to SDR by interpolating in a 3D lookup table.

    The filter can only read its table from a file, so a temporary one is written.
    """
    graph = Graph()
    graph.threads = 1
    source = graph.add("buffer", f"video_size={width}x{height}:pix_fmt={_LUT_PIXEL_FORMAT}:time_base=1/1000")
    with tempfile.NamedTemporaryFile("w", suffix=".cube") as file:
        file.write(_format_lut(curve, primaries))
        file.flush()
        lut_filter = graph.add("lut3d", file=file.name)
        sink = graph.add("buffersink")
        graph.link_nodes(source, lut_filter, sink).configure()
    return graph


@functools.cache
def _format_lut(curve: int, primaries: int) -> str:
    """Return the 3D lookup table from a transfer curve and primaries to SDR, as the text of a ``.cube`` file.

    The table has :data:`_LUT_SIZE` grid points per channel, and red varies fastest.
    """
    steps = np.linspace(0, 1, _LUT_SIZE)
    blue, green, red = np.meshgrid(steps, steps, steps, indexing="ij")
    colours = in_sdr(np.stack([red, green, blue], axis=-1).reshape(-1, 3), curve, primaries)
    lines = ("%.5f %.5f %.5f\n" * len(colours)) % tuple(colours.ravel().tolist())
    return f"LUT_3D_SIZE {_LUT_SIZE}\n{lines}"


def in_sdr(signal: NDArray[np.float64], curve: int, primaries: int) -> NDArray[np.float64]:
    """Convert colours to SDR with the BT.709 primaries, tone-mapping them if they are HDR.

    Args:
        signal: Non-linear RGB values from 0 to 1, ``[N, 3]``.
        curve: The H.273 code of their transfer curve.
        primaries: The H.273 code of their primaries.

    Returns:
        Non-linear RGB values from 0 to 1, ``[N, 3]``.
    """
    if curve in HDR and primaries not in _GAMUTS:
        primaries = ColorPrimaries.BT2020

    # Convert to linear light, where 1 is reference white, and then to the BT.709 primaries.
    to_xyz = _compute_rgb_to_xyz(primaries)
    if curve == ColorTrc.SMPTE2084:
        light = np.minimum(_decode_pq_nits(signal), _PEAK_NITS) / _WHITE_NITS
    elif curve == ColorTrc.ARIB_STD_B67:
        light = _decode_hlg_nits(signal, luminance=to_xyz[1]) / _WHITE_NITS
    else:
        light = signal**_SDR_GAMMA
    light = np.maximum(light @ np.linalg.solve(_compute_rgb_to_xyz(ColorPrimaries.BT709), to_xyz).T, 0)
    if curve in HDR:
        # Compress the highlights above the knee. Scaling all three channels by one factor preserves the hue.
        brightest = light.max(axis=1, keepdims=True)
        excess = np.maximum(brightest - _KNEE, 0)

        # With this factor, the curve leaves the knee with slope 1, and reaches exactly 1 at the peak.
        bend = 1 / (1 - _KNEE) - 1 / (_PEAK_NITS / _WHITE_NITS - _KNEE)
        tone_mapped = np.minimum(brightest, _KNEE) + excess / (1 + excess * bend)
        light = light * tone_mapped / np.maximum(brightest, 1e-9)
    return np.asarray(np.minimum(light, 1) ** (1 / _SDR_GAMMA))


def from_adobe_rgb(pixels: np.ndarray) -> np.ndarray:
    """Convert an image, uint8 ``[H, W, 3]``, from Adobe RGB (1998) to sRGB."""
    light = cv2.LUT(pixels, (np.linspace(0, 1, 256) ** _ADOBE_GAMMA * 0xFFFF).astype(np.float32))
    light = cv2.transform(
        light, np.linalg.solve(_compute_rgb_to_xyz(ColorPrimaries.BT709), _compute_rgb_to_xyz(_ADOBE))
    )

    # Apply the sRGB transfer curve through a table, which is indexed by the linear light in 16 bits.
    steps = np.linspace(0, 1, 0x10000)
    curve = np.where(steps <= 0.0031308, 12.92 * steps, 1.055 * steps ** (1 / 2.4) - 0.055)
    return np.asarray(np.rint(255 * curve).astype(np.uint8)[light.clip(0, 0xFFFF).astype(np.uint16)])


def _decode_pq_nits(signal: NDArray[np.float64]) -> NDArray[np.float64]:
    """Return the displayed light of a PQ signal in cd/m² (BT.2100, table 4)."""
    root = signal ** (32 / 2523)
    return np.asarray(10_000 * (np.maximum(root - 107 / 128, 0) / (2413 / 128 - 2392 / 128 * root)) ** (16384 / 2610))


def _decode_hlg_nits(signal: NDArray[np.float64], luminance: NDArray[np.float64]) -> NDArray[np.float64]:
    """Return the light in cd/m² of an HLG signal on a display with a peak of 1000 cd/m² (BT.2100, table 5).

    Args:
        signal: Non-linear RGB values from 0 to 1, ``[N, 3]``.
        luminance: The weights of red, green and blue in the luminance, ``[3]``.
    """
    a = 0.17883277
    b = 0.28466892
    c = 0.55991073
    scene = np.where(signal <= 0.5, signal**2 / 3, (np.exp((signal - c) / a) + b) / 12)
    return np.asarray(_PEAK_NITS * (scene @ luminance)[:, None] ** 0.2 * scene)


def _compute_rgb_to_xyz(primaries: int) -> NDArray[np.float64]:
    """Return the ``[3, 3]`` matrix that converts linear RGB with these primaries to CIE XYZ."""
    x, y = np.array([*_GAMUTS[primaries], _D65]).T
    corners = np.stack([x / y, np.ones(4), (1 - x - y) / y])
    return np.asarray(corners[:, :3] * np.linalg.solve(corners[:, :3], corners[:, 3]))
