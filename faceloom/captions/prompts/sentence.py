"""Compose a one-sentence caption from a clip's measured framing, head pose, smile and voice.

Left and right refer to the image. Angles are in degrees, ``[T]``: positive yaw is to the right, and positive pitch is
down.
"""

import numpy as np

from faceloom.array_types import AnyFloats
from faceloom.captions.claims import MIN_SMILE_SCORE, find_head_move, is_smile, smooth_by_median
from faceloom.captions.measured import (
    MAX_HEAD_TRAVEL,
    FaceMotion,
    join_with_and,
)
from faceloom.captions.prompts.voice import VoiceOwner
from faceloom.landmarks.angles import head_pose_deg
from faceloom.landmarks.topology import BLINK_BLENDSHAPES, SMILE_BLENDSHAPES

_MAX_AHEAD_YAW_DEG = 8.0
"""The largest yaw that counts as looking at the camera, for the median or the last frame."""
_MAX_FRONTAL_YAW_DEG = 12.0
"""The largest yaw at which a single frame counts as frontal."""
_MIN_SIDE_YAW_DEG = 22.0
_MAX_FRONTAL_PITCH_DEG = 20.0
"""The largest pitch of a frontal frame. It is generous, because the camera's height alone accounts for up to 10°."""
_MIN_TILT_DEG = 14.0
_MIN_MOVE_RANGE_DEG = 14.0
"""If no specific move is found, a head whose angle varies this much is still said to move."""
_MAX_NEUTRAL_SMILE_SCORE = 0.2
_MIN_FACING_FRACTION = 0.85
"""The fraction of the frames in which the person must face one way for the caption to say so."""


def compose_measured_caption(motion: FaceMotion, shot: str | None, voice: VoiceOwner | None) -> str:
    """Return a sentence such as "A close-up of a person who faces the camera and talks."

    Args:
        shot: The name of the framing, or None if it is unknown.
        voice: Whose voice is heard, or None if that is unknown.
    """
    yaw, pitch, roll = (smooth_by_median(angle, motion.fps) for angle in head_pose_deg(motion.pose).T)
    turns = list[str]()
    moves = list[str]()

    # `travel` is how far the face's centre moves, in distances between the eyes. A face that moves far is seen from
    # another side even if it does not turn, so no specific move is claimed for it.
    if motion.travel < MAX_HEAD_TRAVEL:
        turns = _describe_turn(yaw)
        # Perspective makes a head that turns seem to tilt. So a tilt is named only if there is neither a turn nor a
        # nod.
        moves = turns + _describe_nod(pitch, "it" if turns and "head" in turns[0] else "their head") or _describe_tilt(
            roll
        )
    if not moves and max(map(np.ptp, (yaw, pitch, roll))) >= _MIN_MOVE_RANGE_DEG:
        moves = ["moves their head"]

    actions = [
        *([] if turns else _describe_facing(yaw, pitch)),
        *(["talks"] if voice == "own" else []),
        *_describe_smile(motion),
        *moves,
    ]
    text = f"A {shot or 'video'} of a person"
    text += f" who {join_with_and(actions)}" if actions else ""
    return f"{text}{' while someone else speaks' if voice == 'other' else ''}."


def _describe_facing(yaw: AnyFloats, pitch: AnyFloats) -> list[str]:
    """Return a phrase for the direction in which the person faces in most frames, or an empty list."""
    # The strict limit on the median excludes somebody who looks at an interviewer beside the camera.
    looks_ahead = abs(np.median(yaw)) <= _MAX_AHEAD_YAW_DEG
    fractions = {
        "faces the camera": np.mean(
            looks_ahead & (np.abs(yaw) <= _MAX_FRONTAL_YAW_DEG) & (np.abs(pitch) <= _MAX_FRONTAL_PITCH_DEG)
        ),
        "faces to the right": np.mean(yaw >= _MIN_SIDE_YAW_DEG),
        "faces to the left": np.mean(yaw <= -_MIN_SIDE_YAW_DEG),
    }
    return [phrase for phrase, fraction in fractions.items() if fraction >= _MIN_FACING_FRACTION]


def _describe_smile(motion: FaceMotion) -> list[str]:
    """Return a phrase for how the person smiles, or an empty list if they do not."""
    smile, blink = (motion.blendshapes[:, pair].mean(axis=1) for pair in (SMILE_BLENDSHAPES, BLINK_BLENDSHAPES))
    if not is_smile(smile, blink, motion.fps):
        return []
    smile = smooth_by_median(smile, motion.fps)
    if smile[-1] >= MIN_SMILE_SCORE and smile[0] <= _MAX_NEUTRAL_SMILE_SCORE:
        return ["breaks into a smile"]
    return ["smiles" if np.median(smile) >= MIN_SMILE_SCORE else "smiles for a moment"]


def _describe_turn(yaw: AnyFloats) -> list[str]:
    """Return a phrase for a clear turn of the head, or an empty list."""
    if abs(yaw[-1]) <= _MAX_AHEAD_YAW_DEG and min(abs(yaw[0]), abs(yaw[0] - yaw[-1])) >= _MIN_SIDE_YAW_DEG:
        return ["turns towards the camera"]

    # `sign` is the direction of the angle's one clear movement, and `does_return` says whether the head comes at least
    # halfway back.
    if (move := find_head_move(yaw)) is None:
        return []
    return [f"turns their head to the {'right' if move.sign > 0 else 'left'}{' and back' * move.does_return}"]


def _describe_nod(pitch: AnyFloats, head_words: str) -> list[str]:
    """Return a phrase for raising or lowering the head, or an empty list. The phrase calls the head ``head_words``."""
    if (move := find_head_move(pitch)) is None:
        return []
    return [f"{'briefly ' * move.does_return}{'lowers' if move.sign > 0 else 'raises'} {head_words}"]


def _describe_tilt(roll: AnyFloats) -> list[str]:
    """Return a phrase if the head tilts away from both upright and its first angle, or an empty list. Straightening
    does not count.
    """
    return ["tilts their head"] if np.minimum(np.abs(roll), np.abs(roll - roll[0])).max() >= _MIN_TILT_DEG else []
