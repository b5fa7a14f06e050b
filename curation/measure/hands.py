"""Finds hands in front of a face by their shape. :mod:`faceloom.curation.measure.occlusion` misses those that stay there."""

from collections.abc import Iterable

import numpy as np
from pydantic import Field

from faceloom.curation.measure.base import Limit, Measure
from faceloom.curation.measure.view import SourceWindow, Window
from faceloom.landmarks.hand_networks import HandFinder
from faceloom.landmarks.landmarker import landmark_box
from faceloom.weights.models import model_path

HAND_FILES = ("palm_detection", "hand_landmark")
"""The networks, by their names in ``faceloom/weights/models.toml``."""
HANDS_KEY = "occlusion.hands"
"""The config key that asks for them."""
LOOKS_PER_S = 2.0
"""How often a window is looked at. A look takes 30 to 65 ms of CPU."""

_AROUND = 2.2  # side of the square that is searched, as a multiple of the face's box
# A hand that covers a face shows only a part of itself, so the detector is unsure. The landmarks then decide.
_MIN_SCORE = 0.05
_MIN_PRESENCE = 0.7
_MOST = 3
_LEAST_INSIDE, _MOST_INSIDE = 3, 19  # of the 21 landmarks. All of them are inside where a grimace is taken for a hand.
# Least size of a hand, as a share of the face's. An ear or a shining forehead that is taken for a hand stays below it, and so
# does a true hand in one look of 13.
_LEAST_SIZE = 0.58


class Hands(Measure):
    """Hands in front of the face. Its settings are part of the section ``occlusion``."""

    hands: bool = Field(True, exclude_if=lambda hands: not hands)
    """Whether networks look for hands in front of the face, twice a second. They also find hands that stay there, which the
    skin colours do not show. Only windows that pass every other rule are searched."""
    max_hand_share: float = Field(0.2, ge=0, le=1, exclude_if=lambda share: share == 0.2)
    """Largest share of these frames that may show a hand in front of the face."""
    skim: bool = Field(False, exclude_if=lambda skim: not skim)
    """Whether every second of these frames is searched first, and the others only if that finds a hand. A hand that stays
    for less than a second may then be missed."""

    name = "hands"
    statistics = {"hand_share": ("share", "share of looks, two a second, that show a hand before the face")}
    limits = (
        Limit(
            "hand",
            "hand_share",
            at_most="max_hand_share",
            says="a hand is in front of the face in {} of the frames",
            label="hand in front of the face",
        ),
    )
    models = HAND_FILES
    _effects = {
        "hands": ("decides whether hands in front of the face are searched for", ("hand_share",)),
        "skim": ("decides in which frames hands are searched for", ("hand_share",)),
    }

    @property
    def wanted_by(self) -> str | None:
        """The config key that asks for this measure; None if it is off."""
        return HANDS_KEY if self.hands else None

    def load(self, device: str) -> HandFinder:
        """The networks."""
        return HandFinder(*(model_path(name, HANDS_KEY) for name in HAND_FILES))

    def __call__(self, window: Window) -> dict[str, float]:
        """Searches the source's frames, because a hand may reach beyond the crop."""
        assert isinstance(window, SourceWindow)
        looks = _sample_frame_indices(0, window.length, window.fps)

        def hands(at: np.ndarray) -> int:
            return _with_hand(window.source_frames(at), window.record.points[at], self.loaded)

        if not self.skim or len(looks) < 2:
            return {"hand_share": hands(looks) / len(looks)}
        found = hands(looks[1::2])
        return {"hand_share": (found and found + hands(looks[::2])) / len(looks)}


def _sample_frame_indices(start: int, stop: int, fps: float) -> np.ndarray:
    """The frames of ``[start, stop)`` that are searched. The audit shows the same ones."""
    return np.arange(start, stop, round(fps / LOOKS_PER_S))


def hand_share(frames: Iterable[np.ndarray], points: np.ndarray, finder: HandFinder) -> float:
    """The share of ``frames`` (T times uint8 RGB ``[H, W, 3]``) with a hand in front of the face at ``points``.

    ``points[T, 478, 3]`` are normalised to the frame.
    """
    return _with_hand(frames, points, finder) / len(points)


def _with_hand(frames: Iterable[np.ndarray], points: np.ndarray, finder: HandFinder) -> int:
    return sum(hand_before(frame, face, finder) for frame, face in zip(frames, points, strict=True))


def hand_before(frame: np.ndarray, points: np.ndarray, finder: HandFinder) -> bool:
    """Whether a hand is in front of the face with the landmarks ``points[478, 3]``, normalised to ``frame``."""
    box = landmark_box(points, frame.shape[1], frame.shape[0])
    size = _AROUND * max(box.width, box.height)
    corner = np.array(box.centre) - size / 2
    low = np.array([box.x0, box.y0])
    high = np.array([box.x1, box.y1])
    least_px = _LEAST_SIZE * float(np.hypot(box.width, box.height))
    return any(
        _LEAST_INSIDE <= ((low < hand) & (hand < high)).all(axis=1).sum() <= _MOST_INSIDE
        and np.hypot(*np.ptp(hand, axis=0)) >= least_px
        for hand in finder.hands(frame, corner, size, _MIN_SCORE, _MIN_PRESENCE, _MOST, least_px)
    )
