"""The demo's split screen: two of its clips side by side, above a subtitle."""

from collections.abc import Iterator
from pathlib import Path

import numpy as np
from PIL import Image, ImageDraw, ImageFont

from faceloom.curation.footage.sample_video import SampleVideoConfig, encode_sample
from faceloom.curation.footage.video import FrameReader, probe

_FPS = 24
_FRAMES = 68
_WIDTH = 960
_HEIGHT = 320
_SUBTITLE = "Two people and a subtitle: a crop for each, without these words"


def make_split_screen(woman: Path, man: Path) -> bytes:
    """An MP4 of these two files of ``models.toml``."""
    frames = []
    font = ImageFont.load_default(24)
    for panels in zip(
        _read_panel(woman, 15.6, (100, 0, 640, 360)), _read_panel(man, 0.0, (0, 2, 176, 119)), strict=True
    ):
        screen = Image.new("RGB", (_WIDTH, _HEIGHT + 64), (24, 30, 52))
        for side, panel in enumerate(panels):
            screen.paste(panel, (side * _WIDTH // 2, 0))
        ImageDraw.Draw(screen).text((_WIDTH / 2, _HEIGHT + 38), _SUBTITLE, "white", font, "mm")
        frames.append(np.asarray(screen))
    return encode_sample(np.stack(frames), _FPS, None, SampleVideoConfig(preset="veryfast"))


def _read_panel(file: Path, start_s: float, box: tuple[int, int, int, int]) -> Iterator[Image.Image]:
    probed = probe(str(file))
    shown = np.searchsorted(probed.pts_s - probed.pts_s[0], start_s + np.arange(_FRAMES) / _FPS)
    for frame in FrameReader(probed).frames(shown):
        yield Image.fromarray(frame).resize((_WIDTH // 2, _HEIGHT), Image.Resampling.LANCZOS, box)
