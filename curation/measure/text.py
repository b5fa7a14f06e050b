"""How much of a crop and of its face is covered by text: captions, logos and watermarks, but also signs and shirts."""

from collections.abc import Iterable
from dataclasses import dataclass, replace

import cv2
import numpy as np
from pydantic import Field

from faceloom.curation._overlays.text_networks import TextFinder, refuse_old_opencv
from faceloom.curation.crop._crop import CropWindow, render_window
from faceloom.curation.measure.base import Limit, Measure
from faceloom.curation.measure.view import SourceWindow, Window
from faceloom.landmarks.record import to_crop
from faceloom.shards.schema import HEIGHT
from faceloom.weights.models import model_path

TEXT_FILES = ("text_detection", "text_recognition")
"""The networks, by their names in ``faceloom/weights/models.toml``."""
TEXT_LOOKS_PER_S = 1.0
"""How often a window is looked at. A look takes 0.4 to 0.8 CPU seconds."""


class TextConfig(Measure):
    """Text in the picture. It is searched for only if one of these settings is given."""

    look: bool = False
    """Whether networks look for text once a second, in windows that pass every other rule. A limit switches that on, too."""
    max_share: float | None = Field(None, ge=0, le=1)
    """Largest share of the crop that text may cover. 0.001 rejects captions and most logos, 0.01 only larger text. Signs and
    print on clothes count, too."""
    max_face_share: float | None = Field(None, ge=0, le=1)
    """Largest share of the face's box that text may cover."""

    name = "text"
    statistics = {
        "text_share": ("share", "largest share of the crop that text covers in one of the looks, one a second"),
        "face_text_share": ("share", "the same of the face's box"),
    }
    limits = (
        Limit("text", "text_share", at_most="max_share", says="text covers {} of the crop", label="text in the crop"),
        Limit(
            "face_text",
            "face_text_share",
            at_most="max_face_share",
            says="text covers {} of the face",
            label="text on the face",
        ),
    )
    models = TEXT_FILES
    _effects = {"look": ("decides whether text is searched for", tuple(statistics))}

    @property
    def wanted_by(self) -> str | None:
        """The config key that asks for the networks; None if none does."""
        for name, value in (
            ("look", self.look or None),
            ("max_share", self.max_share),
            ("max_face_share", self.max_face_share),
        ):
            if value is not None:
                return f"text.{name}"
        return None

    def weight_hashes(self) -> list[str]:
        """Raises :class:`UserError` if OpenCV is too old for the networks."""
        refuse_old_opencv(self.wanted_by or self.name)
        return super().weight_hashes()

    def load(self, device: str) -> TextFinder:
        """The networks."""
        key = self.wanted_by or self.name
        lines, characters = (model_path(name, key) for name in TEXT_FILES)
        return TextFinder(lines, characters, key)

    def __call__(self, window: Window) -> dict[str, float]:
        """Also notes in ``window`` where the text is."""
        assert isinstance(window, SourceWindow)
        looks = window.positions(TEXT_LOOKS_PER_S)
        text = find_text(window.source_frames(looks), window.record.points[looks], window.crop, self.loaded)
        window.text_boxes = text.boxes
        return {"text_share": text.share, "face_text_share": text.face_share}


# The detector takes eyes, teeth and patterns for text, too. What is text can also be read, unless it is a monogram, or the
# reader does not know its script or font. Then the detector is certain of it, and is so again a second later.
_MIN_SCORE = 0.5
_CERTAIN = 0.8
"""Score from which a line counts unread, if another look finds one in its place that is as certain."""
_SAME_PLACE = 0.4
"""Intersection over union of such a pair."""
_CHANCE, _MIN_EVIDENCE = 0.4, 0.6
"""A line is read if its characters, times their confidence above chance, come to this: two at 0.7 do, or six at 0.5."""
_FACE_EVIDENCE = 1.2
"""The same for a line in the face, where teeth read like a few letters: three at 0.8 do."""
_HIGHEST_PX = 120.0
"""Height of the highest line, in px of the crop. Only parts of faces and stripes are higher."""
_MOST = 16
"""Most lines that are read in a frame, the largest first, because reading one takes a quarter of the time of finding all."""


@dataclass(frozen=True)
class Text:
    """The text that some frames of a crop show: its largest share of the crop, and of the face's box.

    ``boxes`` are those of the frame that shows most: x0, y0, x1 and y1 of each line, as shares of the whole frame.
    """

    share: float
    face_share: float
    boxes: list[float]


@dataclass(frozen=True)
class Look:
    """The lines of a frame that can be read, and those that are certain though they cannot: ``[N, 4, 2]`` each, in px."""

    read: np.ndarray
    certain: np.ndarray


def find_text(frames: Iterable[np.ndarray], points: np.ndarray, crop: CropWindow, finder: TextFinder) -> Text:
    """The text in ``crop`` of ``frames`` (T times uint8 RGB ``[H, W, 3]``), which show a face with landmarks ``points``.

    ``points[T, 478, 3]`` are normalised to the frame.
    """
    # Cost and limits of the networks are made for the shorter side of a sample.
    width, height = (round(side * HEIGHT / min(crop.size)) for side in crop.size)
    crop = replace(crop, size=(width, height))
    looks = []
    faces = []
    size = (1, 1)
    for frame, face in zip(frames, points, strict=True):
        size = (frame.shape[1], frame.shape[0])
        of_face = to_crop(face, size, (crop.x, crop.y, crop.w, crop.h), crop.size)
        faces.append(np.clip([of_face.min(axis=0), of_face.max(axis=0)], 0, crop.size).round().astype(int))
        looks.append(look_at(render_window(frame, crop), faces[-1], finder))

    share = 0.0
    face_share = 0.0
    boxes = np.empty((0, 2, 2))
    for at, (look, ((x0, y0), (x1, y1))) in enumerate(zip(looks, faces, strict=True)):
        others = [lines for other in looks[:at] + looks[at + 1 :] for lines in (other.read, other.certain)]
        lines = np.concatenate([look.read, look.certain[_found_again(look.certain, others)]])
        covered = np.zeros((height, width), np.uint8)
        for line in lines:
            cv2.fillConvexPoly(covered, line.round().astype(np.int32), 1)
        if covered.mean() > share:
            share = float(covered.mean())
            boxes = (_boxes(lines) * [crop.w / width, crop.h / height] + [crop.x, crop.y]) / size
        if on_face := covered[y0:y1, x0:x1].sum():
            face_share = max(face_share, float(on_face / ((x1 - x0) * (y1 - y0))))
    return Text(share, face_share, boxes.ravel().round(4).tolist())


def look_at(picture: np.ndarray, face: np.ndarray, finder: TextFinder) -> Look:
    """The text in ``picture`` (uint8 RGB ``[H, W, 3]``). ``face[2, 2]`` holds two corners of the face's box in px."""
    likely = [line for line in finder.lines(picture, _MIN_SCORE) if _height(line.corners) <= _HIGHEST_PX]
    likely.sort(key=lambda line: cv2.contourArea(line.corners), reverse=True)
    read = []
    certain = []
    for line in likely[:_MOST]:
        reading = finder.read(picture, line.corners)
        in_face = _within(face, line.corners.mean(axis=0))
        if reading.characters * (reading.confidence - _CHANCE) >= (_FACE_EVIDENCE if in_face else _MIN_EVIDENCE):
            read.append(line.corners)
        elif line.score >= _CERTAIN and not in_face:
            certain.append(line.corners)
    return Look(_stacked(read), _stacked(certain))


def _found_again(lines: np.ndarray, others: list[np.ndarray]) -> np.ndarray:
    """Which of ``lines[N, 4, 2]`` have a counterpart in one of the ``others``: bool ``[N]``."""
    mine = _boxes(lines)[:, None]
    theirs = _boxes(np.concatenate([_stacked([]), *others]))[None]
    low = np.maximum(mine[..., 0, :], theirs[..., 0, :])
    high = np.minimum(mine[..., 1, :], theirs[..., 1, :])
    shared = np.clip(high - low, 0, None).prod(axis=-1)
    areas = [(boxes[..., 1, :] - boxes[..., 0, :]).prod(axis=-1) for boxes in (mine, theirs)]
    return np.asarray((shared >= _SAME_PLACE * (areas[0] + areas[1] - shared)).any(axis=1))


def _boxes(lines: np.ndarray) -> np.ndarray:
    """The upright boxes around ``lines[N, 4, 2]``, as their corners ``[N, 2, 2]``."""
    return np.stack([lines.min(axis=1), lines.max(axis=1)], axis=1)


def _stacked(lines: list[np.ndarray]) -> np.ndarray:
    return np.array(lines, np.float32).reshape(-1, 4, 2)


def _within(box: np.ndarray, point: np.ndarray) -> bool:
    return bool((box[0] <= point).all() and (point <= box[1]).all())


def _height(line: np.ndarray) -> float:
    return float(min(np.linalg.norm(line[1] - line[0]), np.linalg.norm(line[3] - line[0])))
