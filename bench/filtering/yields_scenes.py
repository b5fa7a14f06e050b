"""A few seconds of a talker, and the means to lay something over them while noting which pixels it takes."""

from collections.abc import Callable, Iterator
from dataclasses import dataclass
from functools import cache

import cv2
import numpy as np

from bench.filtering.yields_programmes import Talker, frames_of
from faceloom.curation.character.silhouettes import SEGMENTATION_FILE
from faceloom.landmarks.mediapipe.litert import load
from faceloom.video.probe import probe
from faceloom.weights.models import model_path

_BAR_LEVEL = 24
_SEEN = 0.1  # the least opacity that counts

Marked = tuple[np.ndarray, np.ndarray]
"""A frame, uint8 RGB ``[H, W, 3]``, and its truth: bool ``[H, W]``, where it has what no clip should show."""


@dataclass(frozen=True)
class Scene:
    """``frames`` (uint8 RGB ``[H, W, 3]``) of one person, whose ``face`` is x, y and height in px."""

    frames: list[np.ndarray]
    fps: int
    face: tuple[float, float, float]

    @property
    def size(self) -> tuple[int, int]:
        """Width and height in px."""
        return self.frames[0].shape[1], self.frames[0].shape[0]

    def timed(self) -> Iterator[tuple[float, np.ndarray]]:
        """Each frame with its time in seconds."""
        return ((at / self.fps, frame) for at, frame in enumerate(self.frames))


@dataclass(frozen=True)
class Layer:
    """``pixels`` (uint8 RGB ``[h, w, 3]``) with an ``opacity`` (float32 ``[h, w]``, 0 to 1)."""

    pixels: np.ndarray
    opacity: np.ndarray


def scene_of(talker: Talker, seconds: float) -> Scene:
    """The first ``seconds`` of a talker, without black bars, so that a corner of the frame is one of the picture."""
    frames, fps = frames_of(talker, seconds)
    lit = np.max(frames[::fps], axis=(0, 3)) > _BAR_LEVEL
    left, top, width, height = cv2.boundingRect(lit.astype(np.uint8))
    x, y, tall = np.multiply(talker.face, frames[0].shape[1] / probe(talker.path).width).tolist()
    inside = np.s_[top : top + height // 2 * 2, left : left + width // 2 * 2]
    return Scene([np.ascontiguousarray(frame[inside]) for frame in frames], fps, (x - left, y - top, tall))


def covered(frame: np.ndarray, *placed: tuple[Layer, float, float]) -> Marked:
    """A copy of ``frame`` under layers, each with its left and top in px. They may reach out of the frame."""
    frame, truth = frame.copy(), np.zeros(frame.shape[:2], bool)
    for layer, left, top in placed:
        x, y, (height, width) = round(left), round(top), layer.opacity.shape
        x0, y0, x1, y1 = max(x, 0), max(y, 0), min(x + width, truth.shape[1]), min(y + height, truth.shape[0])
        if x0 < x1 and y0 < y1:
            there, part = np.s_[y0:y1, x0:x1], np.s_[y0 - y : y1 - y, x0 - x : x1 - x]
            opacity = layer.opacity[part]
            frame[there] = cv2.blendLinear(layer.pixels[part], frame[there], opacity, 1 - opacity)
            truth[there] |= opacity >= _SEEN
    return frame, truth


def person_in(frame: np.ndarray) -> np.ndarray:
    """How much of each px of ``frame`` is a person, by MediaPipe's selfie segmentation: float32 ``[H, W]``."""
    square = cv2.resize(frame, (256, 256), interpolation=cv2.INTER_AREA) / np.float32(255)
    likely = cv2.resize(_segmentation()(square)[0][0, :, :, 0], frame.shape[1::-1])
    return np.asarray(np.clip(3 * likely - 1, 0, 1), np.float32)


@cache
def _segmentation() -> Callable[[np.ndarray], list[np.ndarray]]:
    return load(model_path(SEGMENTATION_FILE, "bench.yields").read_bytes())
