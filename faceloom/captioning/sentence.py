"""Generate a one-sentence caption from a sample's landmarks and statistics, without a language model.

The sentence can describe the framing, talking, smiling, closed eyes and head movements.
"""

from collections.abc import Callable, Mapping
from typing import Any

import numpy as np

from faceloom.array_types import AnyFloats
from faceloom.captions.claims import find_head_move, is_smile, smooth_by_median
from faceloom.captions.measured import MAX_HEAD_TRAVEL, MIN_SPEECH_FRACTION, MIN_TALKING_HZ, FaceMotion, join_with_and
from faceloom.landmarks.angles import head_pose_deg
from faceloom.landmarks.topology import BLINK_BLENDSHAPES, SMILE_BLENDSHAPES

_MIN_MEDIAN_SMILE = 0.5
"""The median that the smile blendshape must reach over the whole sample, for the person to be called smiling."""
_EYES_CLOSED_SCORE = 0.7
"""The minimum blink blendshape for closed eyes. It is high because eyes that look down score as half closed."""


def describe(field: Callable[[str], Any]) -> str:
    """Return a sentence about a sample, such as "A close-up of a person who talks and smiles."

    Left and right refer to the image, not to the person.

    Args:
        field: Returns one of the sample's decoded fields by name.
    """
    meta: Mapping[str, Any] = field("meta.json")
    motion = FaceMotion.from_fields(field)
    statistics = meta["statistics"]
    blendshapes = motion.blendshapes
    fps = motion.fps

    # A growing yaw turns the nose to the image's right, and a growing pitch lowers the head.
    yaw, pitch, _ = (smooth_by_median(angle, fps) for angle in head_pose_deg(motion.pose).T)
    smile, blink = (blendshapes[:, pair].mean(axis=1) for pair in (SMILE_BLENDSHAPES, BLINK_BLENDSHAPES))

    # If speech was not measured, the lips alone decide.
    has_speech = statistics.get("speech_share", 1.0) >= MIN_SPEECH_FRACTION

    actions = [
        *(["talks"] if has_speech and motion.lips_hz >= MIN_TALKING_HZ else []),
        *(["smiles"] if np.median(smile) >= _MIN_MEDIAN_SMILE and is_smile(smile, blink, fps) else []),
        *(["keeps the eyes closed"] if smooth_by_median(blink, fps).min() >= _EYES_CLOSED_SCORE else []),
    ]
    if motion.travel < MAX_HEAD_TRAVEL:
        actions += _describe_turn(yaw, "turns the head to the right", "turns the head to the left")
        actions += _describe_turn(pitch, "lowers the head", "raises the head")

    framing = motion.classify_framing(statistics["face_height_px"], meta["crop_xywh"])
    return f"A {framing or 'video'} of a person{' who ' + join_with_and(actions) if actions else ''}."


def _describe_turn(angle_deg: AnyFloats, increase_phrase: str, decrease_phrase: str) -> list[str]:
    """Return a list with the phrase for a clear change of a head angle. It is empty if there is none, or the head comes
    back.
    """
    move = find_head_move(angle_deg)
    return [] if move is None or move.does_return else [increase_phrase if move.sign > 0 else decrease_phrase]
