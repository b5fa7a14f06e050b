"""A measure that finds hands in front of a face, with a palm detector and a hand landmark model.

It complements :mod:`faceloom.curation.measure.occlusion`, which watches for changes of colour and so misses a hand that
stays in place.
"""

from collections.abc import Iterable
from typing import TYPE_CHECKING

import numpy as np
from pydantic import Field

from faceloom.curation.measure.base import Limit
from faceloom.curation.measure.packaged import PackagedMeasure
from faceloom.curation.measure.view import SourceWindow, Window
from faceloom.weights.models import model_path

if TYPE_CHECKING:
    from faceloom.landmarks.mediapipe.hand_networks import HandFinder


HAND_FILES = ("palm_detection", "hand_landmark")
"""The names of the two models in ``faceloom/weights/models.toml``."""
HANDS_KEY = "occlusion.hands"
"""The config key that enables the search for hands."""
LOOKS_PER_S = 2.0
"""How many frames per second are searched. One frame takes 30 to 65 ms of CPU time."""

_SEARCH_SCALE = 2.2
"""The side of the square that is searched, as a multiple of the longer side of the face's box."""
_MIN_PALM_SCORE = 0.05
"""The palm detector's threshold. It is low, because a hand that covers a face is only partly visible. The landmark
model then decides.
"""
_MIN_PRESENCE = 0.7
"""The probability with which the landmark model must confirm a hand."""
_MAX_PALMS = 3
"""How many detected palms are examined per frame."""
_MIN_LANDMARKS_INSIDE = 3
"""How many of a hand's 21 landmarks must lie inside the face's box."""
_MAX_LANDMARKS_INSIDE = 19
"""How many of a hand's 21 landmarks may lie inside the face's box. All of them do if a grimace is taken for a hand."""
_MIN_HAND_SIZE = 0.58
"""The minimum diagonal of a hand's box, as a fraction of that of the face's box. An ear or a shiny forehead that is
mistaken for a hand stays below it, and so does a real hand in one frame out of 13.
"""


class Hands(PackagedMeasure):
    """A measure of how often a hand is in front of the face. Its settings are part of the section ``occlusion``."""

    hands: bool = False
    """Whether to run hand detection twice per second to find hands in front of the face. Unlike the skin colour check,
    it also finds hands that do not move away. Only windows that pass all other filters are searched."""
    max_hand_share: float = Field(0.2, ge=0, le=1)
    """Maximum fraction of the searched frames that may show a hand in front of the face."""
    skim: bool = True
    """Whether hand detection first searches every second one of its frames, and the rest only if it finds a hand. A
    hand that is visible for less than a second may then be missed."""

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
    setting_effects = {
        "hands": ("determines whether hands in front of the face are searched for", ("hand_share",)),
        "skim": ("determines in which frames hands are searched for", ("hand_share",)),
    }
    window_inputs = ()

    @property
    def wanted_by(self) -> str | None:
        """The config key that enables this measure, or None if it is off."""
        return HANDS_KEY if self.hands else None

    def load(self, device: str) -> "HandFinder":
        """Load the palm detector and the hand landmark model."""
        from faceloom.landmarks.mediapipe.hand_networks import HandFinder

        return HandFinder(*(model_path(name, HANDS_KEY) for name in HAND_FILES))

    def __call__(self, window: Window) -> dict[str, float]:
        """Return the fraction of the sampled frames with a hand in front of the face, as the statistic ``hand_share``.

        The uncropped frames are searched, because a hand may reach beyond the crop.
        """
        # This measure runs only during curation, when a window is read from its source video.
        assert isinstance(window, SourceWindow)
        sampled_positions = sample_frame_indices(0, window.length, window.fps)

        def count_frames_with_hand(positions: np.ndarray) -> int:
            return _count_frames_with_hand(
                window.source_frames(positions), window.record.points[positions], self.loaded
            )

        if not self.skim or len(sampled_positions) < 2:
            return {"hand_share": count_frames_with_hand(sampled_positions) / len(sampled_positions)}

        # Search every second sampled frame first, and the others only if that finds a hand.
        num_skimmed_hits = count_frames_with_hand(sampled_positions[1::2])
        return {
            "hand_share": (num_skimmed_hits and num_skimmed_hits + count_frames_with_hand(sampled_positions[::2]))
            / len(sampled_positions)
        }


def sample_frame_indices(start: int, stop: int, fps: float) -> np.ndarray:
    """Return the indices of the frames in ``[start, stop)`` that are searched for hands. The audit shows the same frames."""
    return np.arange(start, stop, round(fps / LOOKS_PER_S))


def _count_frames_with_hand(frames: Iterable[np.ndarray], points: np.ndarray, finder: "HandFinder") -> int:
    """Count the frames that show a hand in front of the face, whose normalised landmarks are ``points[T, 478, 3]``."""
    return sum(
        is_hand_before_face(frame, face_points, finder) for frame, face_points in zip(frames, points, strict=True)
    )


def is_hand_before_face(frame: np.ndarray, points: np.ndarray, finder: "HandFinder") -> bool:
    """Return whether a hand is in front of the face.

    Args:
        frame: uint8 RGB ``[H, W, 3]``.
        points: The face's landmarks, ``[478, 3]``, normalised to the frame.
    """
    from faceloom.landmarks.landmarker import landmark_box

    box = landmark_box(points, frame.shape[1], frame.shape[0])
    search_side = _SEARCH_SCALE * max(box.width, box.height)
    search_corner = np.array(box.centre) - search_side / 2
    box_min = np.array([box.x0, box.y0])
    box_max = np.array([box.x1, box.y1])
    min_diagonal_px = _MIN_HAND_SIZE * float(np.hypot(box.width, box.height))

    # The finder returns each hand's landmarks in px, ``[21, 2]``. Given the minimum diagonal, it saves time by skipping
    # palms that are too small.
    return any(
        _MIN_LANDMARKS_INSIDE <= ((box_min < hand) & (hand < box_max)).all(axis=1).sum() <= _MAX_LANDMARKS_INSIDE
        and np.hypot(*np.ptp(hand, axis=0)) >= min_diagonal_px
        for hand in finder.hands(
            frame, search_corner, search_side, _MIN_PALM_SCORE, _MIN_PRESENCE, _MAX_PALMS, min_diagonal_px
        )
    )
