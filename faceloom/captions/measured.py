"""Generate a one-sentence caption from a sample's landmarks and statistics, without a language model.

The sentence can describe the framing, talking, smiling, closed eyes and head movements.
"""

from collections.abc import Callable, Mapping, Sequence
from typing import Any, NamedTuple

import numpy as np

from faceloom.array_types import AnyFloats
from faceloom.captions.claims import classify_framing, find_head_move, is_smile, smooth_by_median
from faceloom.landmarks.angles import head_pose_deg
from faceloom.landmarks.record import dequantise
from faceloom.landmarks.stored import read_pose
from faceloom.landmarks.topology import BLINK_BLENDSHAPES, CHIN, INNER_LIP_MIDDLES, OUTER_EYE_CORNERS, SMILE_BLENDSHAPES

FIELDS = ("meta.json", "landmarks.u16.npy", "blendshapes.npy", "pose.npy")
"""The fields of a sample that :func:`describe` reads."""

_MIN_MEDIAN_SMILE = 0.5
"""The median that the smile blendshape must reach over the whole sample, for the person to be called smiling."""
_EYES_CLOSED_SCORE = 0.7
"""The minimum blink blendshape for closed eyes. It is high because eyes that look down score as half closed."""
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
        """Return the motion cut down to the given number of frames from its start."""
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


def describe(field: Callable[[str], Any]) -> str:
    """Return a sentence about a sample, such as "A close-up of a person who talks and smiles."

    Left and right refer to the image, not to the person.

    Args:
        field: Returns one of the sample's decoded :data:`FIELDS` by name.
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


def join_with_and(phrases: Sequence[str]) -> str:
    """Join phrases as in "a, b and c"."""
    return " and ".join(filter(None, [", ".join(phrases[:-1]), *phrases[-1:]]))


def _describe_turn(angle_deg: AnyFloats, increase_phrase: str, decrease_phrase: str) -> list[str]:
    """Return a list with the phrase for a clear change of a head angle. It is empty if there is none, or the head comes
    back.
    """
    move = find_head_move(angle_deg)
    return [] if move is None or move.does_return else [increase_phrase if move.sign > 0 else decrease_phrase]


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
