"""Made-up backgrounds for the panels of a split screen."""

import cv2
import numpy as np

WHOLE = (0, 0, 1280, 720)


def room(seed, width, height):
    noise = np.random.default_rng(seed).uniform(0, 255, (6, 8, 3)).astype(np.uint8)
    return cv2.resize(noise, (width, height), interpolation=cv2.INTER_CUBIC)
