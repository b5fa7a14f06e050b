"""Which frame is tried next, and when two stills are nearly the same."""

from collections.abc import Mapping, Sequence

import cv2
import numpy as np

from faceloom.landmarks.landmarker import Box
from faceloom.managing._stills.frames import StillCandidate
from faceloom.shards._decisions.stills import StillRow

_STEPS = {"yaw_deg": 23.0, "pitch_deg": 21.0, "roll_deg": 26.0, "smile": 0.8, "lip_gap": 0.17}
"""Each of these changes alone makes another picture. Distances are in such steps."""
_BETWEEN_PHOTOS = 0.6  # the user has chosen them
_IN_ONE_FRAMING, _OTHER_FRAMING = 1.7, 1.3  # steps, and the ratio of two crops' sizes in faces
_OTHER_SHOT = 1.0
_OTHER_SOURCE = 2.0
_FAR = 2.5
_FULL_PX = 250.0
_MOST_MISSES = 4
_LOOK_PX = 8
_AROUND = 2.5
_ALIKE = 14.0


class StillCandidateQueue:
    """``frames``, with the one first that adds most to the stills so far."""

    def __init__(self, frames: Sequence[StillCandidate]) -> None:
        self._frames = frames
        self._poses = np.reshape([_pose(each.statistics) for each in frames], (-1, len(_STEPS)))
        self._lanes, self._sources = (
            np.array([each.lane[name] for each in frames], str) for name in ("lane_id", "source_key")
        )
        self._worth = np.array([_rate(each.statistics) for each in frames])
        self._gain = np.full(len(frames), _FAR + _OTHER_SHOT + _OTHER_SOURCE)
        self._misses = np.zeros(len(frames))

    def record_attempt(self, tried: StillRow) -> None:
        """Put off the frames that are like a kept still, or in the lane of one that was not kept."""
        same_lane = self._lanes == tried["lane_id"]
        if tried["outcome"] != "kept":
            self._misses += same_lane * (_MOST_MISSES if tried["outcome"] == "failed" else 1)
            return
        apart = np.linalg.norm(self._poses - _pose(dict(tried["statistics"])), axis=1).clip(max=_FAR)
        apart += _OTHER_SHOT * ~same_lane + _OTHER_SOURCE * (self._sources != tried["source_key"])
        self._gain = np.minimum(self._gain, apart)
        self._misses[same_lane] = 0

    def pop(self) -> StillCandidate | None:
        """None if no frame is left that could give another picture."""
        scores = self._worth * self._gain * (self._gain >= 1) * (self._misses < _MOST_MISSES) / (1 + self._misses)
        if not scores.any():
            return None
        self._gain[best := int(scores.argmax())] = 0
        return self._frames[best]


def make_scene_thumbnail(picture: np.ndarray, face: Box) -> bytes:
    """The colours of hair, clothes and background around ``face``. They do not depend on the crop."""
    x, y, w, h = face.square(_AROUND, picture.shape[1], picture.shape[0])
    return bytes(cv2.resize(picture[y : y + h, x : x + w], (_LOOK_PX, _LOOK_PX), interpolation=cv2.INTER_AREA).data)


def are_near_duplicates(one: StillRow, other: StillRow) -> bool:
    """Whether they have the same pose in the same scene, as in a burst of photos or a copy of a video.

    Frames that have a crop must differ more if they have the same framing.
    """
    looks = [np.frombuffer(each["look"], np.uint8).astype(float) for each in (one, other)]
    apart = np.linalg.norm(_pose(dict(one["statistics"])) - _pose(dict(other["statistics"])))
    same_source = one["source_key"] == other["source_key"]
    least = _BETWEEN_PHOTOS if one["time_s"] is other["time_s"] is None else 1
    if all(each["time_s"] is not None and each.get("width") for each in (one, other)):
        closer, wider = sorted(map(_measure_framing, (one, other)))
        least = _IN_ONE_FRAMING if wider < _OTHER_FRAMING * closer else least
    return bool(apart < least and np.abs(looks[0] - looks[1]).mean() < _ALIKE * (1 + same_source))


def _measure_framing(still: StillRow) -> float:
    return float(np.sqrt(still["width"] * still["height"]) / dict(still["statistics"])["face_height_px"])


def _pose(statistics: Mapping[str, float]) -> np.ndarray:
    return np.array([statistics[name] / step for name, step in _STEPS.items()])


def _rate(statistics: Mapping[str, float]) -> float:
    """Up to 1, for a large face with wide open eyes."""
    return float(np.sqrt(min(statistics["face_height_px"] / _FULL_PX, 1.0)) * (1 - statistics["blink"]))
