"""Videos of a man who speaks."""

import numpy as np

from faceloom.video.sample_video import read_sound
from tests import fetched, videos

FPS, FIRST, FRAMES = 12, 48, 52
STEPS = [f"stages.{stage}.steps=1" for stage in ("base", "motion", "identity", "joint")]


def speech(late_s=0.0):
    """The frames of a man who speaks, and his voice."""
    frames = fetched.frames("demo/two_men.mp4")[FIRST : FIRST + FRAMES, :144, 124:]
    path = str(fetched.model("demo/two_men.mp4"))
    return frames, read_sound(path, FIRST / FPS - late_s, FRAMES / FPS, rate=videos.SOUND_RATE, max_channels=1)


def film(path, frames, sound=None):
    """With a blend after each frame, because LTX-2 needs more than 12 pictures per second."""
    blends = (frames.astype(np.uint16) + np.concatenate([frames[1:], frames[-1:]])) // 2
    doubled = np.stack([frames, blends.astype(np.uint8)], axis=1).reshape(-1, *frames.shape[1:])
    videos.write(path, list(doubled), rate=2 * FPS, sound=sound)
