"""Footage of a man who talks, and the edits that tests apply to it."""

import cv2
import numpy as np
import pytest
from PIL import Image, ImageDraw, ImageFont

from faceloom import config
from faceloom.curation.config import CurationConfig
from faceloom.landmarks.landmarker import Box

FPS, WIDTH, HEIGHT = 30, 640, 360
LEFT, TOP = 146, 40
"""Where the man's picture of 348 × 288 px stands in the room."""
FACE = Box(262, 125, 372, 250)
SETTINGS = [
    *("export.sizes=[[320,192],[192,320],[256,256]]", "window.frames=16", "window.min_frames=16", "measures={}"),
    *("occlusion.hands=false", "motion.min_head_range_deg=1", "motion.max_roll_deg=45", "character.silhouettes=false"),
    "identity_check.max_shift_cm=0.6",  # his blurred face is so near the default that the encoder's noise would decide
]


def settings(*more):
    return config.load(CurationConfig, "build", [*SETTINGS, *more])


@pytest.fixture(scope="module")
def talk(man):
    """Four seconds of the man in front of a wall with some texture, into which his picture fades."""
    random = np.random.default_rng(0)
    wall = cv2.resize(random.integers(70, 150, (24, 40, 3), np.uint8), (WIDTH, HEIGHT), interpolation=cv2.INTER_CUBIC)
    weight = np.zeros((HEIGHT, WIDTH), np.float32)
    weight[TOP + 20 : TOP + 268, LEFT + 30 : LEFT + 318] = 1
    weight = cv2.blur(weight, (39, 39))
    frames = np.stack([wall] * len(man))
    for frame, own in zip(frames, man, strict=True):
        frame[TOP : TOP + 288, LEFT : LEFT + 348] = cv2.resize(own[:, :174], (348, 288), interpolation=cv2.INTER_CUBIC)
        frame[:] = cv2.blendLinear(frame, wall, weight, 1 - weight)
    return frames


def write(frame, text, x, y, scale=0.8):
    """Bold white letters in Pillow's own font, because OpenCV 4 and 5 have different ones. Returns their box."""
    picture, style = Image.fromarray(frame), {"font": ImageFont.load_default(round(28 * scale)), "anchor": "ls"}
    draw = ImageDraw.Draw(picture)
    draw.text((x, y), text, "white", stroke_width=0.5, **style)
    frame[:] = picture
    return Box(*draw.textbbox((x, y), text, **style))


def write_faintly(frames, text, x, y):
    """As ``write``, into all ``frames`` and at 30 % opacity."""
    for frame in frames:
        box = write(opaque := frame.copy(), text, x, y, 1)
        frame[:] = cv2.addWeighted(frame, 0.7, opaque, 0.3, 0)
    return box


def join(first, second, axis):
    """A split screen, stacked (``axis`` 1) or side by side (2). The first panel is darker, so that the seam shows."""
    return np.concatenate([first // 3 * 2, second], axis)


def talking(man, seconds):
    """At 12 frames per second, forwards and backwards in turn."""
    frames = man[np.arange(48) * 5 // 2, :, :174]
    return frames[np.abs((np.arange(round(seconds * 12)) + 47) % 94 - 47)]
