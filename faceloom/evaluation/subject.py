"""Decide which face in a generated video is the animated one.

The portrait shows where that face should be. A result with more faces than its portrait probably has panels, such as
the driving video beside the animation, and scoring it could measure the wrong face. A casting's ``faces_by_frame``
holds all faces in the frames that it has scanned.
"""

from pathlib import Path

import numpy as np

from faceloom.array_types import Frame
from faceloom.curation.analysis.driving_face import DrivingFaceSelector
from faceloom.evaluation.footage import Footage
from faceloom.evaluation.track import FaceTracker
from faceloom.host.messages.plural import pluralize
from faceloom.landmarks.landmarker import Box
from faceloom.shards.schema import HEIGHT, WIDTH

_MIN_FRAME_FRACTION = 0.25
"""The fraction of the sampled frames that must show a number of faces for it to count. A hand may briefly pass for a
face.
"""
_MIN_PANELS_ASPECT_CHANGE = 1.9
"""The change of aspect ratio that suggests panels. Two panels change it by a factor of 2, and a square crop of 16:9 by
1.78.
"""
_ASPECT_ROUNDING_FACTOR = 1.05
"""The tolerance for aspect ratios, because models round the sides of an image."""


class PortraitFace:
    """The face that ``faceloom animate`` would animate in a portrait, which is used to find the same face in videos.

    Args:
        portrait: The portrait, uint8 RGB, or None if there is none. It may also show no face.
        faces: The tracker that detects faces.
    """

    def __init__(self, portrait: Frame | None, faces: FaceTracker) -> None:
        self._portrait = portrait
        self._faces = faces
        self._box: Box | None = None
        self._people = 0

        # The face comes as a track of one frame. ``_people`` is the number of faces in the portrait, and ``_box`` is
        # the box of the animated one.
        if portrait is not None:
            face_track, self._people = faces.find_portrait(portrait)
            self._box = face_track.box(0) if face_track.found[0] else None

    def make_casting(self, footage: Footage) -> DrivingFaceSelector:
        """Choose the person to track in a video, preferring the one who is where the portrait has its face."""
        return self._faces.make_casting(footage, self._map_box(self._box, footage) if self._box else None)

    def describe_panels(self, result: Footage, casting: DrivingFaceSelector) -> str:
        """Return a message if the result seems to have panels that make the animated face ambiguous, or else an empty
        string.
        """
        # Take the largest number of faces that about a quarter of the sampled frames reach.
        num_faces_shown = int(
            np.quantile([*map(len, casting.faces_by_frame.values())], 1 - _MIN_FRAME_FRACTION, method="lower")
        )
        if num_faces_shown <= max(1, self._people) or self._is_framed_like_portrait(result, casting):
            return ""
        portrait_text = (
            f"its portrait shows {pluralize(self._people, 'face')}"
            if self._people
            else "there is no portrait to choose one by"
        )
        return (
            f"{result.name} shows {num_faces_shown} faces, but {portrait_text}; if it shows several panels side by "
            "side, crop it to the animated one"
        )

    def describe_ambiguity(self, result: Footage, casting: DrivingFaceSelector) -> list[str]:
        """Return a list with one note if the measured face may be the wrong one, and otherwise an empty list."""
        # The selector gives a note on whom it chose if the video shows several people at once. The words passed here
        # come before "the one on the left" in that note.
        notes = casting.describe_people(Path(result.name), "the scores are of")
        if notes or self._portrait is None or self._box is None or self._is_framed_like_portrait(result, casting):
            return notes

        # The result is not framed like the portrait. With one person and a similar aspect ratio, there is still no sign
        # of another face or of panels.
        height, width = self._portrait.shape[:2]
        aspect_change = result.width * height / (result.height * width)
        if self._people == 1 and max(aspect_change, 1 / aspect_change) < _MIN_PANELS_ASPECT_CHANGE:
            return []
        return [
            f"{result.name} has no face at the position of the portrait's face, so another person or panel may have "
            "been measured"
        ]

    def _is_framed_like_portrait(self, result: Footage, casting: DrivingFaceSelector) -> bool:
        """Return whether the result has a face where the portrait does, and no face outside the portrait's area."""
        if self._portrait is None or self._box is None:
            return False
        height, width = self._portrait.shape[:2]
        if result.width / result.height > _ASPECT_ROUNDING_FACTOR * max(width / height, WIDTH / HEIGHT):
            return False  # The result is wider than both the portrait and the model's frame.
        expected_box = self._map_box(self._box, result)
        portrait_area = self._map_box(Box(0, 0, width, height), result)
        face_boxes = [face.box for faces in casting.faces_by_frame.values() for face in faces]

        # One box *continues* another if they overlap well, or are close and of a similar size.
        return any(map(expected_box.continues, face_boxes)) and all(
            portrait_area.holds(box.centre) for box in face_boxes
        )

    def _map_box(self, box: Box, footage: Footage) -> Box:
        """Convert a box from px of the portrait to px of a video.

        This assumes that both show the same height and centre, which holds after scaling, side bars and a centre crop.
        """
        assert self._portrait is not None
        height, width = self._portrait.shape[:2]
        scale = footage.height / height
        left = (footage.width - scale * width) / 2
        return Box(left + scale * box.x0, scale * box.y0, left + scale * box.x1, scale * box.y1)
