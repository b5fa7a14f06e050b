"""Turns decoded frames into RGB with the colours that an SDR screen shows.

Phones record HDR by default, with the curves HLG or PQ. Read as if it were SDR, such footage looks grey. So its light is
computed as ITU-R BT.2100 says, put on the scale of SDR, and given the primaries of BT.709.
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
"""The transfer curves of HDR, by the numbers that frames state, and their names in a sample's ``meta.json``."""

# A white sheet of paper has 203 cd/m² in HDR (BT.2408), and is white in SDR. Up to three quarters of that, SDR shows the same
# light as HDR. What is brighter, up to the 1000 cd/m² that phones record, shares the rest.
_WHITE_NITS = 203.0
_PEAK_NITS = 1000.0
_KNEE = 0.75
_SDR_GAMMA = 2.4  # BT.1886
_ADOBE, _ADOBE_GAMMA = -1, 563 / 256  # H.273 has no number for it

# Chromaticities of red, green and blue. All have the white point D65.
_GAMUTS: dict[int, tuple[tuple[float, float], ...]] = {
    ColorPrimaries.BT709: ((0.640, 0.330), (0.300, 0.600), (0.150, 0.060)),
    ColorPrimaries.BT2020: ((0.708, 0.292), (0.170, 0.797), (0.131, 0.046)),
    ColorPrimaries.SMPTE432: ((0.680, 0.320), (0.265, 0.690), (0.150, 0.060)),  # Display P3
    _ADOBE: ((0.640, 0.330), (0.210, 0.710), (0.150, 0.060)),
}
_D65 = (0.3127, 0.3290)
_STEPS = 33  # of each colour in the table that is interpolated
_BT709, _UNSTATED, _BT2020 = 1, 2, 9  # matrices in ITU-T H.273; FFmpeg reads an unstated one as BT.601
_OPAQUE = 250  # lossy codecs do not quite keep 255


class RgbConverter:
    """Converts the frames of one video, one at a time. SDR frames in BT.709 or BT.601 take the shortest way."""

    def __init__(self) -> None:
        self.transparent = False
        """Whether a frame had transparent parts."""
        self._to_rgba = VideoReformatter()
        self._to_rgb = VideoReformatter()
        self._to_deep = VideoReformatter()
        self._table: Graph | None = None
        self._table_is_for: tuple[int, ...] = ()

    def __call__(self, frame: av.VideoFrame) -> np.ndarray:
        """The pixels of ``frame`` as they are stored, uint8 RGB ``[H, W, 3]``. Transparent parts show white."""
        if not (frame.format.is_rgb or frame.format.has_palette):
            frame.colorspace = _get_colour_matrix(frame)
        opacity = self._opacity(frame)
        if _is_hdr_or_wide_gamut(frame):
            frame = self._in_sdr(frame)
        pixels: np.ndarray = self._to_rgb.reformat(frame, format="rgb24", threads=1).to_ndarray()
        if opacity is not None:
            self.transparent = True
            pixels = 255 - cv2.multiply(255 - pixels, cv2.merge([opacity] * 3), scale=1 / 255)
        return pixels

    def _opacity(self, frame: av.VideoFrame) -> np.ndarray | None:
        """uint8 ``[H, W]``; None if all of the frame is opaque."""
        form = frame.format
        if not form.has_palette and len(form.components) not in (2, 4):
            return None
        opacity = np.ascontiguousarray(self._to_rgba.reformat(frame, format="rgba", threads=1).to_ndarray()[..., 3])
        unused = form.is_rgb and not opacity.any()  # RGB in 32 bits may leave the fourth byte at 0
        return None if unused or opacity.min() >= _OPAQUE else opacity

    def _in_sdr(self, frame: av.VideoFrame) -> av.VideoFrame:
        wanted = (frame.color_trc, frame.color_primaries, frame.width, frame.height)
        if self._table is None or self._table_is_for != wanted:
            self._table = _filter(*wanted)
            self._table_is_for = wanted
        self._table.push(self._to_deep.reformat(frame, format=_DEEP, threads=1))
        converted = self._table.pull()
        assert isinstance(converted, av.VideoFrame)
        return converted


_DEEP = "gbrp16le"


def _is_hdr_or_wide_gamut(frame: av.VideoFrame) -> bool:
    """Whether the frame may have colours or light that SDR lacks."""
    return frame.color_primaries in (ColorPrimaries.BT2020, ColorPrimaries.SMPTE432) or frame.color_trc in HDR


def _get_colour_matrix(frame: av.VideoFrame) -> int:
    return _assumed_matrix(frame) if frame.colorspace == _UNSTATED else frame.colorspace


def _assumed_matrix(frame: av.VideoFrame) -> int:
    """The matrix of a frame that states none: BT.709 for HD, upright or not, unless other tags speak against it."""
    if frame.color_primaries == ColorPrimaries.BT2020 or frame.color_trc in HDR:
        return _BT2020
    short, long = sorted((frame.width, frame.height))
    of_sd = frame.color_primaries in (ColorPrimaries.BT470BG, ColorPrimaries.SMPTE170M)
    return _BT709 if (long >= 1280 or short > 576) and not of_sd else _UNSTATED


def _filter(curve: int, primaries: int, width: int, height: int) -> Graph:
    """FFmpeg's interpolation in the table of :func:`_table`. The filter takes the table from a file."""
    graph = Graph()
    graph.threads = 1
    source = graph.add("buffer", f"video_size={width}x{height}:pix_fmt={_DEEP}:time_base=1/1000")
    with tempfile.NamedTemporaryFile("w", suffix=".cube") as file:
        file.write(_table(curve, primaries))
        file.flush()
        table = graph.add("lut3d", file=file.name)
        sink = graph.add("buffersink")
        graph.link_nodes(source, table, sink).configure()
    return graph


@functools.cache
def _table(curve: int, primaries: int) -> str:
    """The SDR colour of every 33rd part of red, green and blue, red running fastest, as a file in the format ``.cube``."""
    steps = np.linspace(0, 1, _STEPS)
    blue, green, red = np.meshgrid(steps, steps, steps, indexing="ij")
    colours = in_sdr(np.stack([red, green, blue], axis=-1).reshape(-1, 3), curve, primaries)
    lines = ("%.5f %.5f %.5f\n" * len(colours)) % tuple(colours.ravel().tolist())
    return f"LUT_3D_SIZE {_STEPS}\n{lines}"


def in_sdr(signal: NDArray[np.float64], curve: int, primaries: int) -> NDArray[np.float64]:
    """What SDR in BT.709 has for the colours ``signal[N, 3]`` of a video with this transfer curve and these primaries.

    Both are red, green and blue from 0 to 1.
    """
    if curve in HDR and primaries not in _GAMUTS:
        primaries = ColorPrimaries.BT2020
    to_xyz = _xyz_of(primaries)
    if curve == ColorTrc.SMPTE2084:
        light = np.minimum(_pq_nits(signal), _PEAK_NITS) / _WHITE_NITS
    elif curve == ColorTrc.ARIB_STD_B67:
        light = _hlg_nits(signal, luminance=to_xyz[1]) / _WHITE_NITS
    else:
        light = signal**_SDR_GAMMA
    light = np.maximum(light @ np.linalg.solve(_xyz_of(ColorPrimaries.BT709), to_xyz).T, 0)
    if curve in HDR:
        # One factor for all three keeps the hue.
        brightest = light.max(axis=1, keepdims=True)
        above = np.maximum(brightest - _KNEE, 0)
        bend = 1 / (1 - _KNEE) - 1 / (_PEAK_NITS / _WHITE_NITS - _KNEE)
        shown = np.minimum(brightest, _KNEE) + above / (1 + above * bend)
        light = light * shown / np.maximum(brightest, 1e-9)
    return np.asarray(np.minimum(light, 1) ** (1 / _SDR_GAMMA))


def _from_adobe_rgb(pixels: np.ndarray) -> np.ndarray:
    """uint8 ``[H, W, 3]`` in Adobe RGB (1998), as sRGB."""
    light = cv2.LUT(pixels, (np.linspace(0, 1, 256) ** _ADOBE_GAMMA * 0xFFFF).astype(np.float32))
    light = cv2.transform(light, np.linalg.solve(_xyz_of(ColorPrimaries.BT709), _xyz_of(_ADOBE)))
    steps = np.linspace(0, 1, 0x10000)
    curve = np.where(steps <= 0.0031308, 12.92 * steps, 1.055 * steps ** (1 / 2.4) - 0.055)
    return np.asarray(np.rint(255 * curve).astype(np.uint8)[light.clip(0, 0xFFFF).astype(np.uint16)])


def _pq_nits(signal: NDArray[np.float64]) -> NDArray[np.float64]:
    """Light of a PQ ``signal`` in cd/m² (BT.2100, table 4)."""
    root = signal ** (32 / 2523)
    return np.asarray(10_000 * (np.maximum(root - 107 / 128, 0) / (2413 / 128 - 2392 / 128 * root)) ** (16384 / 2610))


def _hlg_nits(signal: NDArray[np.float64], luminance: NDArray[np.float64]) -> NDArray[np.float64]:
    """Light of an HLG ``signal`` on a display with 1000 cd/m² (BT.2100, table 5)."""
    a = 0.17883277
    b = 0.28466892
    c = 0.55991073
    scene = np.where(signal <= 0.5, signal**2 / 3, (np.exp((signal - c) / a) + b) / 12)
    return np.asarray(_PEAK_NITS * (scene @ luminance)[:, None] ** 0.2 * scene)


def _xyz_of(primaries: int) -> NDArray[np.float64]:
    """Matrix [3, 3] from linear red, green and blue to CIE XYZ."""
    x, y = np.array([*_GAMUTS[primaries], _D65]).T
    corners = np.stack([x / y, np.ones(4), (1 - x - y) / y])
    return np.asarray(corners[:, :3] * np.linalg.solve(corners[:, :3], corners[:, 3]))
