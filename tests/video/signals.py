"""Transfer functions of HDR video, and frames that are flagged as interlaced."""

import av
import numpy as np
from av.filter import Graph

COUNT, RATE, CLICK_S = 40, 25, 0.9


def as_pq(nits: np.ndarray) -> np.ndarray:
    """SMPTE ST 2084, from light to signal."""
    power = (nits / 10_000) ** 0.1593017578125
    return np.asarray(((0.8359375 + 18.8515625 * power) / (1 + 18.6875 * power)) ** 78.84375)


def as_hlg(nits: np.ndarray) -> np.ndarray:
    """BT.2100, from light on a display with 1000 cd/m² to signal."""
    luminance = nits / 1000 @ np.array([0.2627, 0.6780, 0.0593])
    scene = nits / 1000 * np.maximum(luminance, 1e-6)[..., None] ** (1 / 1.2 - 1)
    logarithm = 0.17883277 * np.log(np.maximum(12 * scene - 0.28466892, 1e-6)) + 0.55991073
    return np.where(scene <= 1 / 12, np.sqrt(3 * scene), logarithm)


def top_first(pixels: np.ndarray) -> av.VideoFrame:
    """A frame that says that it is interlaced, and that its first line is of the earlier moment."""
    height, width = pixels.shape[:2]
    graph = Graph()
    source = graph.add("buffer", f"video_size={width}x{height}:pix_fmt=yuv420p:time_base=1/{RATE}")
    said, sink = graph.add("setfield", "tff"), graph.add("buffersink")
    source.link_to(said)
    said.link_to(sink)
    graph.configure()
    graph.push(av.VideoFrame.from_ndarray(pixels, format="rgb24").reformat(format="yuv420p", threads=1))
    return graph.pull()
