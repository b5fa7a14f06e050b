"""Measure what a caption can say about a sample's face: its framing, how often its lips open, and how far it moves."""

from collections.abc import Callable, Sequence
from typing import Any, NamedTuple

import numpy as np

from faceloom.array_types import AnyFloats
from faceloom.captions.claims import classify_framing
from faceloom.landmarks.record import dequantise
from faceloom.landmarks.stored import read_pose
from faceloom.landmarks.topology import CHIN, INNER_LIP_MIDDLES, OUTER_EYE_CORNERS

FIELDS = ("meta.json", "landmarks.u16.npy", "blendshapes.npy", "pose.npy")
"""The fields of a sample that :class:`FaceMotion` reads."""

MIN_TALKING_HZ = 1.25
"""How often per second the lips must open for a person to count as talking.

Ten people who talked had 1.5 to 2.4. Eight others had up to 1.0, and only grimaces had more.
"""
_MIN_LIP_MOVE = 0.03
"""The smallest change of the gap between the lips that counts, as a fraction of the distance between the eyes."""
MIN_SPEECH_FRACTION = 0.2
"""The fraction of the time in which speech must be heard for a person to count as talking, if speech was measured."""
MAX_HEAD_TRAVEL = 1.5
"""No head turn is claimed once the face moves this far, in units of the distance between the eyes.

Such a head is seen from another side even if it does not turn.
"""


class FaceMotion(NamedTuple):
    """The tracked face of a sample in T frames.

    Attributes:
        points_px: The landmarks in source pixels, ``[T, 478, 2]``.
        blendshapes: The expression scores, ``[T, 52]``.
        pose: The head pose matrices, ``[T, 4, 4]``.
    """

    points_px: AnyFloats
    blendshapes: AnyFloats
    pose: AnyFloats
    fps: float

    @classmethod
    def from_fields(cls, field: Callable[[str], Any]) -> "FaceMotion":
        """Read the face of a sample, without the frames that pad it. ``field`` returns a decoded field by name."""
        fields = {name: field(name) for name in FIELDS}
        meta = fields["meta.json"]
        num_valid_frames = int(meta["n_valid"])
        blendshapes = np.asarray(fields["blendshapes.npy"][:num_valid_frames], np.float64)
        pose = np.asarray(read_pose(fields)[:num_valid_frames], np.float64)

        # The landmarks are stored as 16-bit codes for fractions of the source frame's width and height.
        points = dequantise(fields["landmarks.u16.npy"][:num_valid_frames])[..., :2] * meta["source_wh"]
        return cls(points, blendshapes, pose, float(meta["fps"]))

    def first(self, frames: int) -> "FaceMotion":
        """Return the motion truncated to the given number of frames from its start."""
        return FaceMotion(self.points_px[:frames], self.blendshapes[:frames], self.pose[:frames], self.fps)

    @property
    def lips_hz(self) -> float:
        """How many times per second the lips open."""
        lip_gaps, eye_distances = (
            np.linalg.norm(self.points_px[:, a] - self.points_px[:, b], axis=1)
            for a, b in (INNER_LIP_MIDDLES, OUTER_EYE_CORNERS)
        )
        return _count_lip_openings(lip_gaps / eye_distances) / (len(lip_gaps) / self.fps)

    @property
    def travel(self) -> float:
        """The range of the face's centre along the axis on which it moves most, in units of the distance between the
        eyes.
        """
        eye_distances = np.linalg.norm(
            self.points_px[:, OUTER_EYE_CORNERS[0]] - self.points_px[:, OUTER_EYE_CORNERS[1]], axis=1
        )
        return float(np.ptp(self.points_px.mean(axis=1), axis=0).max() / max(1.0, float(np.median(eye_distances))))

    def classify_framing(self, face_px: float, crop_xywh: Sequence[int]) -> str | None:
        """Return the framing of the face in a crop, such as ``close-up``, or None if it is not clear.

        Args:
            face_px: The height of the face in source pixels.
            crop_xywh: The crop in source pixels.
        """
        _, top, _, height = crop_xywh
        return classify_framing(
            face_px / height, (top + height - float(np.median(self.points_px[:, CHIN, 1]))) / face_px
        )


def join_with_and(phrases: Sequence[str]) -> str:
    """Join phrases as in "a, b and c"."""
    return " and ".join(filter(None, [", ".join(phrases[:-1]), *phrases[-1:]]))


def _count_lip_openings(lip_gaps: AnyFloats) -> int:
    """Count how often the lips open, given their gap in each frame as a fraction of the distance between the eyes.

    A change of direction counts only once it exceeds :data:`_MIN_LIP_MOVE`, which ignores noise.
    """
    num_openings = 0
    is_opening = False
    extreme = float(lip_gaps[0])
    for gap in map(float, lip_gaps):
        if (gap > extreme) == is_opening:
            extreme = gap
        elif abs(gap - extreme) > _MIN_LIP_MOVE:
            is_opening = not is_opening
            extreme = gap
            num_openings += is_opening
    return num_openings
