"""Random inputs for the animation pipeline, and the frames that it generates from them."""

from typing import Any

import cv2
import numpy as np

from faceloom.animation.pipeline import PortraitAnimationPipeline

HEIGHT, WIDTH = 32, 48
STEPS = 4  # the third is the first of DPM-Solver++ that looks back


def picture(seed: int, *shape: int) -> np.ndarray:
    """Blurred noise uint8, of full contrast."""
    noise = np.random.default_rng(seed).standard_normal(shape).astype(np.float32)
    return cv2.normalize(cv2.GaussianBlur(noise, (0, 0), 3), None, 0, 255, cv2.NORM_MINMAX).astype(np.uint8)


def drawings_of(frames: int) -> np.ndarray:
    """A white square that moves to and fro on black, [T, 32, 48, 3]."""
    drawn = np.zeros((frames, HEIGHT, WIDTH, 3), np.uint8)
    for t in range(frames):
        x = round(20 + 15 * np.sin(t / 8))
        drawn[t, 12:20, x : x + 8] = 255
    return drawn


def inputs(frames: int) -> dict[str, Any]:
    return {
        "canvas": picture(0, HEIGHT, WIDTH, 3),
        "face": picture(1, 512, 512, 3),
        "drawings": drawings_of(frames),
        "reference_drawing": picture(2, HEIGHT, WIDTH, 3),
    }


def frames_of(pipeline: PortraitAnimationPipeline, frames: int, **changes: Any) -> np.ndarray:
    return np.stack(list(pipeline(**inputs(frames) | {"steps": STEPS} | changes)))
