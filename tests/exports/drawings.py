"""Inspect the lines of a landmark drawing."""

import cv2
import numpy as np

from tests.exports.numbered_footage import decoded


def has_thick_lines(path):
    lit = np.uint8(decoded(path)[1][0].max(axis=2) > 40)
    return cv2.erode(lit, np.ones((2, 2), np.uint8)).sum() > 0.3 * lit.sum()
