"""A sentence about a sample, made of what was measured: how near the person is, the mouth, the face and the head."""

from collections.abc import Callable, Mapping, Sequence
from typing import Any, NamedTuple

import numpy as np

from faceloom.landmarks.angles import Floats, head_pose_deg
from faceloom.landmarks.record import dequantise
from faceloom.managing.captions._claims import classify_framing, find_head_move, is_smile, smooth_by_median

FIELDS = ("meta.json", "landmarks.u16.npy", "blendshapes.npy", "pose.npy")
"""What a sentence is made of."""

_BLINK_BLENDSHAPES, _SMILE_BLENDSHAPES = (9, 10), (44, 45)  # MediaPipe's blendshapes, left and right
_HALF = 0.5
_CLOSED = 0.7
"""Eyes that look down count as half closed."""
_CHIN = 152
_LIPS, _EYES = (13, 14), (33, 263)  # inner lips; outer corners
_MIN_TALKING_HZ = 1.25
"""How often per second the lips of someone who talks open, at least. Ten people who talk had 1.5 to 2.4. Eight others had up
to 1.0, and only grimaces had more."""
_LIP_MOVE = 0.03
"""Smallest opening that counts, by the distance of the eyes."""
_MIN_SPEECH_FRACTION = 0.2
"""Least share of the time in which speech is heard, if that was measured."""
_MAX_HEAD_TRAVEL = 1.5
"""A head that travels so far, by the distance of the eyes, is seen from another side without turning."""


class _FaceMotion(NamedTuple):
    """A face in T frames at ``fps``: ``points_px[T, 478, 2]`` in the source, ``blendshapes[T, 52]`` and ``pose[T, 4, 4]``."""

    points_px: Floats
    blendshapes: Floats
    pose: Floats
    fps: float

    @classmethod
    def from_fields(cls, field: Callable[[str], Any]) -> "_FaceMotion":
        """That of a sample, without its padding."""
        meta = field("meta.json")
        valid = int(meta["n_valid"])
        face, pose = (np.asarray(field(name)[:valid], np.float64) for name in ("blendshapes.npy", "pose.npy"))
        points = dequantise(field("landmarks.u16.npy")[:valid])[..., :2] * meta["source_wh"]
        return cls(points, face, pose, float(meta["fps"]))

    def first(self, frames: int) -> "_FaceMotion":
        return _FaceMotion(self.points_px[:frames], self.blendshapes[:frames], self.pose[:frames], self.fps)

    @property
    def lips_hz(self) -> float:
        """How often the lips open."""
        lips, eyes = (np.linalg.norm(self.points_px[:, a] - self.points_px[:, b], axis=1) for a, b in (_LIPS, _EYES))
        return _openings(lips / eyes) / (len(lips) / self.fps)

    @property
    def travel(self) -> float:
        """How far the face moves in the picture, by the distance of the eyes."""
        eyes = np.linalg.norm(self.points_px[:, _EYES[0]] - self.points_px[:, _EYES[1]], axis=1)
        return float(np.ptp(self.points_px.mean(axis=1), axis=0).max() / max(1.0, float(np.median(eyes))))

    def classify_framing(self, face_px: float, crop_xywh: Sequence[int]) -> str | None:
        """The framing of a face of this height in a crop of the source, if it is clear."""
        _, top, _, height = crop_xywh
        return classify_framing(
            face_px / height, (top + height - float(np.median(self.points_px[:, _CHIN, 1]))) / face_px
        )


def describe(field: Callable[[str], Any]) -> str:
    """A sentence about the sample whose fields (:data:`FIELDS`) ``field`` returns.

    Left and right are those of the picture.
    """
    meta: Mapping[str, Any] = field("meta.json")
    motion = _FaceMotion.from_fields(field)
    statistics = meta["statistics"]
    face = motion.blendshapes
    fps = motion.fps
    yaw, pitch, _ = (smooth_by_median(angle, fps) for angle in head_pose_deg(motion.pose).T)
    smile, blink = (face[:, pair].mean(axis=1) for pair in (_SMILE_BLENDSHAPES, _BLINK_BLENDSHAPES))
    heard = statistics.get("speech_share", 1.0) >= _MIN_SPEECH_FRACTION
    does = [
        *(["talks"] if heard and motion.lips_hz >= _MIN_TALKING_HZ else []),
        *(["smiles"] if np.median(smile) >= _HALF and is_smile(smile, blink, fps) else []),
        *(["keeps the eyes closed"] if smooth_by_median(blink, fps).min() >= _CLOSED else []),
    ]
    if motion.travel < _MAX_HEAD_TRAVEL:
        does += _turn(yaw, "turns the head to the right", "turns the head to the left")
        does += _turn(pitch, "lowers the head", "raises the head")
    shot = motion.classify_framing(statistics["face_height_px"], meta["crop_xywh"])
    return f"A {shot or 'video'} of a person{' who ' + _join_with_and(does) if does else ''}."


def _join_with_and(does: Sequence[str]) -> str:
    return " and ".join(filter(None, [", ".join(does[:-1]), *does[-1:]]))


def _turn(angle_deg: Floats, grows: str, shrinks: str) -> list[str]:
    move = find_head_move(angle_deg)
    return [] if move is None or move.returns else [grows if move.sign > 0 else shrinks]


def _openings(gap: Floats) -> int:
    """How often the ``gap`` between the lips grows by more than noise after it has shrunk by as much."""
    count = 0
    opening = False
    extreme = float(gap[0])
    for value in map(float, gap):
        if (value > extreme) == opening:
            extreme = value
        elif abs(value - extreme) > _LIP_MOVE:
            opening = not opening
            extreme = value
            count += opening
    return count
