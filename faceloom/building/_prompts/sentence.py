"""Says in one sentence what was measured of a clip. Left and right are those of the picture."""

import numpy as np

from faceloom.building._prompts.voice import VoiceOwner
from faceloom.landmarks.angles import Floats, head_pose_deg
from faceloom.managing.captions._claims import MIN_SMILE_SCORE, find_head_move, is_smile, smooth_by_median
from faceloom.managing.captions.measured import (
    _BLINK_BLENDSHAPES,
    _MAX_HEAD_TRAVEL,
    _SMILE_BLENDSHAPES,
    _FaceMotion,
    _join_with_and,
)

_AHEAD_DEG = 8.0
_FRONT_DEG = 12.0
_SIDE_DEG = 22.0
_LEVEL_DEG = 20.0
"""The height of the camera alone makes up to 10°."""
_TILT_DEG = 14.0
_LIVELY_DEG = 14.0
_NOT_SMILING = 0.2
_MOSTLY = 0.85


def compose_measured_caption(motion: _FaceMotion, shot: str | None, voice: VoiceOwner | None) -> str:
    """``shot`` names the framing, if that is known."""
    yaw, pitch, roll = (smooth_by_median(angle, motion.fps) for angle in head_pose_deg(motion.pose).T)
    turns = list[str]()
    moves = list[str]()
    if motion.travel < _MAX_HEAD_TRAVEL:
        turns = _turn(yaw)
        # Perspective makes a head that turns seem to tilt.
        moves = turns + _nod(pitch, "it" if turns and "head" in turns[0] else "their head") or _tilt(roll)
    if not moves and max(map(np.ptp, (yaw, pitch, roll))) >= _LIVELY_DEG:
        moves = ["moves their head"]
    does = [*([] if turns else _facing(yaw, pitch)), *(["talks"] if voice == "own" else []), *_smile(motion), *moves]
    text = f"A {shot or 'video'} of a person"
    text += f" who {_join_with_and(does)}" if does else ""
    return f"{text}{' while someone else speaks' if voice == 'other' else ''}."


def _facing(yaw: Floats, pitch: Floats) -> list[str]:
    ahead = abs(np.median(yaw)) <= _AHEAD_DEG  # not at an interviewer beside the camera
    shares = {
        "faces the camera": np.mean(ahead & (np.abs(yaw) <= _FRONT_DEG) & (np.abs(pitch) <= _LEVEL_DEG)),
        "faces to the right": np.mean(yaw >= _SIDE_DEG),
        "faces to the left": np.mean(yaw <= -_SIDE_DEG),
    }
    return [words for words, share in shares.items() if share >= _MOSTLY]


def _smile(motion: _FaceMotion) -> list[str]:
    smile, blink = (motion.blendshapes[:, pair].mean(axis=1) for pair in (_SMILE_BLENDSHAPES, _BLINK_BLENDSHAPES))
    if not is_smile(smile, blink, motion.fps):
        return []
    smile = smooth_by_median(smile, motion.fps)
    if smile[-1] >= MIN_SMILE_SCORE and smile[0] <= _NOT_SMILING:
        return ["breaks into a smile"]
    return ["smiles" if np.median(smile) >= MIN_SMILE_SCORE else "smiles for a moment"]


def _turn(yaw: Floats) -> list[str]:
    if abs(yaw[-1]) <= _AHEAD_DEG and min(abs(yaw[0]), abs(yaw[0] - yaw[-1])) >= _SIDE_DEG:
        return ["turns towards the camera"]
    if (move := find_head_move(yaw)) is None:
        return []
    return [f"turns their head to the {'right' if move.sign > 0 else 'left'}{' and back' * move.returns}"]


def _nod(pitch: Floats, head: str) -> list[str]:
    if (move := find_head_move(pitch)) is None:
        return []
    return [f"{'briefly ' * move.returns}{'lowers' if move.sign > 0 else 'raises'} {head}"]


def _tilt(roll: Floats) -> list[str]:
    """Not for a head that only straightens."""
    return ["tilts their head"] if np.minimum(np.abs(roll), np.abs(roll - roll[0])).max() >= _TILT_DEG else []
