"""Compose the demo's split-screen video, which shows two of its clips side by side above a subtitle."""

from collections.abc import Iterator
from pathlib import Path

import numpy as np
from PIL import Image, ImageDraw, ImageFont

from faceloom.video.config import SampleVideoConfig
from faceloom.video.frame_reader import FrameReader
from faceloom.video.probe import probe
from faceloom.video.sample_video import encode_sample

_FPS = 24
_NUM_FRAMES = 68
_WIDTH = 960
"""The width of the video in pixels. Each of the two panels takes half of it."""
_PANEL_HEIGHT = 320
"""The height of the panels in pixels, without the strip for the subtitle."""
_SUBTITLE = "Two people and a subtitle: a crop for each, without these words"


def make_split_screen(woman: Path, man: Path) -> bytes:
    """Return the bytes of an MP4 video with a woman on the left, a man on the right and a subtitle below.

    Args:
        woman: The file ``demo/woman.mp4`` of ``models.toml``. The crop and start time are fixed for this footage.
        man: The file ``demo/carphone_pristine.mp4`` of ``models.toml``.
    """
    frames = []
    font = ImageFont.load_default(24)
    for panels in zip(
        _read_panel(woman, 15.6, (100, 0, 640, 360)), _read_panel(man, 0.0, (0, 2, 176, 119)), strict=True
    ):
        screen = Image.new("RGB", (_WIDTH, _PANEL_HEIGHT + 64), (24, 30, 52))
        for side, panel in enumerate(panels):
            screen.paste(panel, (side * _WIDTH // 2, 0))
        ImageDraw.Draw(screen).text((_WIDTH / 2, _PANEL_HEIGHT + 38), _SUBTITLE, "white", font, "mm")
        frames.append(np.asarray(screen))
    return encode_sample(np.stack(frames), _FPS, None, SampleVideoConfig(preset="veryfast"))


def _read_panel(file: Path, start_s: float, box: tuple[int, int, int, int]) -> Iterator[Image.Image]:
    """Yield the frames of one panel from ``start_s`` on, cropped to ``box`` (x0, y0, x1, y1 in pixels) and resized."""
    probed = probe(str(file))
    frame_indices = np.searchsorted(probed.pts_s - probed.pts_s[0], start_s + np.arange(_NUM_FRAMES) / _FPS)
    for frame in FrameReader(probed).frames(frame_indices):
        yield Image.fromarray(frame).resize((_WIDTH // 2, _PANEL_HEIGHT), Image.Resampling.LANCZOS, box)
