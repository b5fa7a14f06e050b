"""Find the lines of text in the crops of some frames, and measure how much of the crop and of the face they cover.

The text detector also mistakes eyes, teeth and patterns for text, so a detected line counts only if the recogniser can
read it. That would miss monograms and unknown scripts or fonts. So an unreadable line outside the face also counts if
the detector is certain of it, and another sampled frame has a readable or equally certain line in the same place.
"""

from collections.abc import Iterable
from dataclasses import dataclass, replace

import cv2
import numpy as np

from faceloom.curation.crop.window import CropWindow, render_window
from faceloom.curation.overlays.text_networks import TextFinder
from faceloom.landmarks.record import to_crop
from faceloom.shards.schema import HEIGHT

_MIN_DETECTOR_SCORE = 0.5
"""The detector score from which a line is considered at all."""
_MIN_CERTAIN_SCORE = 0.8
"""The detector score from which an unreadable line counts, if another sampled frame has a readable or equally certain
line in its place.
"""
_MIN_SAME_PLACE_IOU = 0.4
"""The intersection over union from which two lines count as being in the same place."""
_CHANCE_CONFIDENCE = 0.4
"""The confidence that the recogniser reaches by chance."""
_MIN_EVIDENCE = 0.6
"""A line is readable if its number of characters, times their confidence above chance, reaches this value.

Two characters at 0.7 are enough, and so are six at 0.5.
"""
_MIN_FACE_EVIDENCE = 1.2
"""Replaces :data:`_MIN_EVIDENCE` inside the face, where teeth read like a few letters. Three characters at 0.8 are
enough.
"""
_MAX_LINE_HEIGHT_PX = 120.0
"""The maximum height of a line, in px of the crop. Taller detections are parts of faces, or stripes."""
_MAX_LINES_READ = 16
"""How many lines are read per frame, the largest first. Reading one takes a quarter of the time of detecting all of them."""


@dataclass(frozen=True)
class Text:
    """The text in some frames of a crop.

    Attributes:
        share: The largest fraction of the crop that text covers in one frame.
        face_share: The largest fraction of the face's box that text covers in one frame.
        boxes: x0, y0, x1 and y1 of each line in the frame with the most text, as fractions of the uncropped frame, in a
            flat list.
    """

    share: float
    face_share: float
    boxes: list[float]


@dataclass(frozen=True)
class FrameTextLines:
    """The lines of text in one frame. Each attribute holds their corners in px, ``[N, 4, 2]``.

    Attributes:
        read: The lines that the recogniser can read.
        certain: The unreadable lines outside the face of which the detector is certain.
    """

    read: np.ndarray
    certain: np.ndarray


def find_text(frames: Iterable[np.ndarray], points: np.ndarray, crop: CropWindow, finder: TextFinder) -> Text:
    """Find the text inside a crop of several frames, and return how much it covers.

    Args:
        frames: T uncropped images, each uint8 RGB ``[H, W, 3]``.
        points: The face's landmarks, ``[T, 478, 3]``, normalised to the frame.
        crop: The rectangle ``x``, ``y``, ``w``, ``h`` in source px, and the ``size`` to which it is resized.
    """
    # Scale the crop to the shorter side of a sample, for which the models' cost and thresholds were chosen.
    width, height = (round(side * HEIGHT / min(crop.size)) for side in crop.size)
    crop = replace(crop, size=(width, height))
    lines_by_frame = []
    face_boxes = []
    frame_size = (1, 1)
    for frame, face_points in zip(frames, points, strict=True):
        frame_size = (frame.shape[1], frame.shape[0])
        crop_points = to_crop(face_points, frame_size, (crop.x, crop.y, crop.w, crop.h), crop.size)
        face_boxes.append(np.clip([crop_points.min(axis=0), crop_points.max(axis=0)], 0, crop.size).round().astype(int))
        lines_by_frame.append(look_at(render_window(frame, crop), face_boxes[-1], finder))

    # Draw the lines that count in each frame, and keep the largest coverage.
    max_fraction = 0.0
    max_face_fraction = 0.0
    boxes = np.empty((0, 2, 2))
    for index, (frame_lines, ((x0, y0), (x1, y1))) in enumerate(zip(lines_by_frame, face_boxes, strict=True)):
        other_frames_lines = [
            lines
            for other_frame_lines in lines_by_frame[:index] + lines_by_frame[index + 1 :]
            for lines in (other_frame_lines.read, other_frame_lines.certain)
        ]
        lines = np.concatenate(
            [frame_lines.read, frame_lines.certain[_match_lines(frame_lines.certain, other_frames_lines)]]
        )
        text_mask = np.zeros((height, width), np.uint8)
        for line in lines:
            cv2.fillConvexPoly(text_mask, line.round().astype(np.int32), 1)
        if text_mask.mean() > max_fraction:
            max_fraction = float(text_mask.mean())
            boxes = (_get_bounding_boxes(lines) * [crop.w / width, crop.h / height] + [crop.x, crop.y]) / frame_size
        if face_text_px := text_mask[y0:y1, x0:x1].sum():
            max_face_fraction = max(max_face_fraction, float(face_text_px / ((x1 - x0) * (y1 - y0))))
    return Text(max_fraction, max_face_fraction, boxes.ravel().round(4).tolist())


def look_at(picture: np.ndarray, face: np.ndarray, finder: TextFinder) -> FrameTextLines:
    """Detect the lines of text in one image, and return the readable ones and the unreadable but certain ones.

    Args:
        picture: uint8 RGB ``[H, W, 3]``.
        face: The top left and bottom right corners of the face's box in px, ``[2, 2]``.
    """
    candidates = [
        line
        for line in finder.lines(picture, _MIN_DETECTOR_SCORE)
        if _measure_line_height(line.corners) <= _MAX_LINE_HEIGHT_PX
    ]
    candidates.sort(key=lambda line: cv2.contourArea(line.corners), reverse=True)
    readable_lines = []
    certain_lines = []
    for line in candidates[:_MAX_LINES_READ]:
        reading = finder.read(picture, line.corners)
        is_in_face = _is_inside_box(face, line.corners.mean(axis=0))
        if reading.characters * (reading.confidence - _CHANCE_CONFIDENCE) >= (
            _MIN_FACE_EVIDENCE if is_in_face else _MIN_EVIDENCE
        ):
            readable_lines.append(line.corners)
        elif line.score >= _MIN_CERTAIN_SCORE and not is_in_face:
            certain_lines.append(line.corners)
    return FrameTextLines(_stack_lines(readable_lines), _stack_lines(certain_lines))


def _match_lines(lines: np.ndarray, other_lines: list[np.ndarray]) -> np.ndarray:
    """Return whether each of ``lines[N, 4, 2]`` is in the same place as a line in ``other_lines``, as bool ``[N]``."""
    line_boxes = _get_bounding_boxes(lines)[:, None]
    other_boxes = _get_bounding_boxes(np.concatenate([_stack_lines([]), *other_lines]))[None]
    overlap_min = np.maximum(line_boxes[..., 0, :], other_boxes[..., 0, :])
    overlap_max = np.minimum(line_boxes[..., 1, :], other_boxes[..., 1, :])
    intersections = np.clip(overlap_max - overlap_min, 0, None).prod(axis=-1)
    areas = [(boxes[..., 1, :] - boxes[..., 0, :]).prod(axis=-1) for boxes in (line_boxes, other_boxes)]
    return np.asarray((intersections >= _MIN_SAME_PLACE_IOU * (areas[0] + areas[1] - intersections)).any(axis=1))


def _get_bounding_boxes(lines: np.ndarray) -> np.ndarray:
    """Return the axis-aligned boxes around ``lines[N, 4, 2]``, as top left and bottom right corners ``[N, 2, 2]``."""
    return np.stack([lines.min(axis=1), lines.max(axis=1)], axis=1)


def _stack_lines(lines: list[np.ndarray]) -> np.ndarray:
    """Stack the corners of lines into float32 ``[N, 4, 2]``, even if there are none."""
    return np.array(lines, np.float32).reshape(-1, 4, 2)


def _is_inside_box(box: np.ndarray, point: np.ndarray) -> bool:
    """Return whether ``point`` lies in the box with the corners ``box[2, 2]``, including its edges."""
    return bool((box[0] <= point).all() and (point <= box[1]).all())


def _measure_line_height(line: np.ndarray) -> float:
    """Return the shorter side of the rotated rectangle with the corners ``line[4, 2]``."""
    return float(min(np.linalg.norm(line[1] - line[0]), np.linalg.norm(line[3] - line[0])))
