"""Which face of a result is the portrait's, and whether the result has panels instead of one picture."""

from pathlib import Path

import numpy as np

from faceloom.curation._analyse.driving import DrivingFaceSelector
from faceloom.evaluation.footage import Footage, Frame
from faceloom.evaluation.track import FaceTracker
from faceloom.host._plural import pluralize
from faceloom.landmarks.landmarker import Box
from faceloom.shards.schema import HEIGHT, WIDTH

_LASTING = 0.25
"""Share of a video that must show a number of faces. For a moment, a hand may pass for one."""
_PANELS_ASPECT = 1.9
"""Two panels change the aspect ratio by a factor of 2, and a square crop of 16:9 by 1.78."""
_ROUNDING = 1.05  # models round the sides of a picture


class PortraitFace:
    """The face that ``animate`` moves in a ``portrait`` (uint8 RGB), which may be missing."""

    def __init__(self, portrait: Frame | None, faces: FaceTracker) -> None:
        self._portrait = portrait
        self._faces = faces
        self._box: Box | None = None
        self._people = 0
        if portrait is not None:
            person, self._people = faces._find_portrait(portrait)
            self._box = person.box(0) if person.found[0] else None

    def make_casting(self, footage: Footage) -> DrivingFaceSelector:
        """Prefer the person who is where the portrait has this face."""
        return self._faces._make_casting(footage, self._map_box(self._box, footage) if self._box else None)

    def describe_panels(self, result: Footage, casting: DrivingFaceSelector) -> str:
        """Why the animated face cannot be told from the others, or nothing."""
        shown = int(np.quantile([*map(len, casting.looks.values())], 1 - _LASTING, method="lower"))
        if shown <= max(1, self._people) or self._is_framed_alike(result, casting):
            return ""
        own = (
            f"its portrait shows {pluralize(self._people, 'face')}"
            if self._people
            else "no portrait says which to measure"
        )
        return f"{result.name} shows {shown} faces, but {own}; if it has panels, crop it to the animated one"

    def describe_ambiguity(self, result: Footage, casting: DrivingFaceSelector) -> list[str]:
        """A note if the measured face may be the wrong one."""
        notes = casting.describe_people(Path(result.name), "the scores are of")
        if notes or self._portrait is None or self._box is None or self._is_framed_alike(result, casting):
            return notes
        height, width = self._portrait.shape[:2]
        change = result.width * height / (result.height * width)
        if self._people == 1 and max(change, 1 / change) < _PANELS_ASPECT:
            return []
        return [f"{result.name} has no face where its portrait has; another person or panel may have been measured"]

    def _is_framed_alike(self, result: Footage, casting: DrivingFaceSelector) -> bool:
        """Whether the face is in its place, and no other is beside the portrait's picture."""
        if self._portrait is None or self._box is None:
            return False
        height, width = self._portrait.shape[:2]
        if result.width / result.height > _ROUNDING * max(width / height, WIDTH / HEIGHT):
            return False  # wider than the portrait and the model's canvas
        place = self._map_box(self._box, result)
        picture = self._map_box(Box(0, 0, width, height), result)
        boxes = [face.box for faces in casting.looks.values() for face in faces]
        return any(map(place.continues, boxes)) and all(picture.holds(box.centre) for box in boxes)

    def _map_box(self, box: Box, footage: Footage) -> Box:
        """From px of the portrait to px of ``footage``. Scaling, side bars and a centre crop all keep height and centre."""
        assert self._portrait is not None
        height, width = self._portrait.shape[:2]
        scale = footage.height / height
        left = (footage.width - scale * width) / 2
        return Box(left + scale * box.x0, scale * box.y0, left + scale * box.x1, scale * box.y1)
