"""Keep a person's stills varied: choose the next candidate to try, and detect near-duplicates.

Head pose and expression form a vector that is scaled so that a distance of 1, called a *step*, makes a noticeably
different image. The queue prefers the candidate that is farthest from its nearest existing still, with a bonus for
another source or another face track.

In a still's row, ``look`` is the result of :func:`make_scene_thumbnail`, and ``width`` is set once it has a crop.
"""

from collections.abc import Mapping, Sequence

import cv2
import numpy as np

from faceloom.landmarks.landmarker import Box
from faceloom.shards.decisions.stills import StillRow
from faceloom.stills.frames import StillCandidate

_STEP_SIZES = {"yaw_deg": 23.0, "pitch_deg": 21.0, "roll_deg": 26.0, "smile": 0.8, "lip_gap": 0.17}
"""The change in each statistic that alone makes a different image. Distances are measured in these steps."""
_MIN_STEPS_BETWEEN_PHOTOS = 0.6
"""Two photos need to differ less than video frames, because the user has chosen them."""
_MIN_STEPS_IN_SAME_FRAMING = 1.7
"""The distance that two cropped video frames need if they have the same framing."""
_DISTINCT_FRAMING_RATIO = 1.3
"""Two framings count as different if the sizes of their crops, relative to the face, have at least this ratio."""
_OTHER_FACE_TRACK_BONUS = 1.0
"""The steps that are added to a candidate's distance from a still in another face track."""
_OTHER_SOURCE_BONUS = 2.0
"""The further steps that are added to a candidate's distance from a still in another source."""
_MAX_POSE_STEPS = 2.5
"""A larger difference in pose and expression does not make a candidate any more attractive."""
_IDEAL_FACE_PX = 250.0
"""The face height from which a candidate gets the full score for its size."""
_MAX_MISSES_PER_FACE_TRACK = 4
"""A face track is given up after this many rejections in a row, or after one error."""
_THUMBNAIL_PX = 8
"""The side of the scene thumbnail."""
_SCENE_SCALE = 2.5
"""The side of the square that the scene thumbnail shows, relative to the face."""
_MAX_SCENE_DIFFERENCE = 14.0
"""Two thumbnails show the same scene if their mean absolute difference is below this many 8-bit levels, or twice as
many within one source.
"""


class StillCandidateQueue:
    """A queue of candidates that returns first the one that adds most to the existing stills.

    A candidate's score is its quality times its distance from the nearest still. It drops with each rejection in its
    face track.
    """

    def __init__(self, candidates: Sequence[StillCandidate]) -> None:
        self._candidates = candidates
        self._poses = np.reshape(
            [_to_pose_vector(candidate.statistics) for candidate in candidates], (-1, len(_STEP_SIZES))
        )
        self._face_tracks, self._sources = (
            np.array([candidate.face_track[name] for candidate in candidates], str)
            for name in ("lane_id", "source_key")
        )
        self._qualities = np.array([_score_quality(candidate.statistics) for candidate in candidates])
        self._distances = np.full(len(candidates), _MAX_POSE_STEPS + _OTHER_FACE_TRACK_BONUS + _OTHER_SOURCE_BONUS)
        self._misses = np.zeros(len(candidates))

    def record_attempt(self, row: StillRow) -> None:
        """Lower the priority of the candidates that resemble a kept still, or that share a face track with an
        unsuccessful attempt.
        """
        is_same_face_track = self._face_tracks == row["lane_id"]
        if row["outcome"] != "kept":
            self._misses += is_same_face_track * (_MAX_MISSES_PER_FACE_TRACK if row["outcome"] == "failed" else 1)
            return
        distances = np.linalg.norm(self._poses - _to_pose_vector(dict(row["statistics"])), axis=1).clip(
            max=_MAX_POSE_STEPS
        )
        distances += _OTHER_FACE_TRACK_BONUS * ~is_same_face_track + _OTHER_SOURCE_BONUS * (
            self._sources != row["source_key"]
        )
        self._distances = np.minimum(self._distances, distances)
        self._misses[is_same_face_track] = 0

    def pop(self) -> StillCandidate | None:
        """Remove and return the best candidate, or return None if none is left that could give a different image."""
        scores = (
            self._qualities
            * self._distances
            * (self._distances >= 1)
            * (self._misses < _MAX_MISSES_PER_FACE_TRACK)
            / (1 + self._misses)
        )
        if not scores.any():
            return None

        # A distance of 0 takes the candidate out of the queue, because those within one step of a still get the score
        # 0.
        self._distances[best_index := int(scores.argmax())] = 0
        return self._candidates[best_index]


def make_scene_thumbnail(picture: np.ndarray, face: Box) -> bytes:
    """Return the raw pixels of a tiny thumbnail of the hair, clothes and background around a face.

    It does not depend on the still's crop, so it can be used to compare scenes.
    """
    x, y, w, h = face.square(_SCENE_SCALE, picture.shape[1], picture.shape[0])
    return bytes(
        cv2.resize(picture[y : y + h, x : x + w], (_THUMBNAIL_PX, _THUMBNAIL_PX), interpolation=cv2.INTER_AREA).data
    )


def are_near_duplicates(first: StillRow, second: StillRow) -> bool:
    """Return whether two stills have the same pose in the same scene, as in a burst of photos or a copy of a video.

    Two video frames that already have a crop must differ more in pose if their framing is the same.
    """
    thumbnails = [np.frombuffer(still["look"], np.uint8).astype(float) for still in (first, second)]
    pose_distance = np.linalg.norm(
        _to_pose_vector(dict(first["statistics"])) - _to_pose_vector(dict(second["statistics"]))
    )
    is_same_source = first["source_key"] == second["source_key"]
    min_distance = _MIN_STEPS_BETWEEN_PHOTOS if first["time_s"] is second["time_s"] is None else 1
    if all(still["time_s"] is not None and still.get("width") for still in (first, second)):
        closer_framing, wider_framing = sorted(map(_measure_framing, (first, second)))
        min_distance = (
            _MIN_STEPS_IN_SAME_FRAMING if wider_framing < _DISTINCT_FRAMING_RATIO * closer_framing else min_distance
        )
    return bool(
        pose_distance < min_distance
        and np.abs(thumbnails[0] - thumbnails[1]).mean() < _MAX_SCENE_DIFFERENCE * (1 + is_same_source)
    )


def _measure_framing(still: StillRow) -> float:
    """Return the size of a still's crop, as the geometric mean of its sides, in heights of the face."""
    return float(np.sqrt(still["width"] * still["height"]) / dict(still["statistics"])["face_height_px"])


def _to_pose_vector(statistics: Mapping[str, float]) -> np.ndarray:
    """Return the head pose and the expression as a vector, in units of :data:`_STEP_SIZES`."""
    return np.array([statistics[name] / step for name, step in _STEP_SIZES.items()])


def _score_quality(statistics: Mapping[str, float]) -> float:
    """Return a score between 0 and 1, which is highest for a large face with wide open eyes."""
    return float(np.sqrt(min(statistics["face_height_px"] / _IDEAL_FACE_PX, 1.0)) * (1 - statistics["blink"]))
