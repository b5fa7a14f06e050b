"""Track lines of text through a few frames of one shot, and record how each behaves.

``overlays.py`` uses that behaviour to distinguish overlays from signs and print on clothes. The frames are sparse
samples of the shot, and are downscaled before the search. Colour differences are in levels from 0 to 255.
"""

from collections.abc import Iterable, Sequence
from dataclasses import dataclass, field

import cv2
import numpy as np

from faceloom.curation.overlays.text_networks import Line, LineFinder
from faceloom.landmarks.landmarker import Box

TEXT_SEARCH_PIXELS = 768 * 432
"""The number of pixels to which larger frames are downscaled. At this size, subtitles are at least 14 px high."""
MIN_SCORE = 0.6
"""The detector's score from which a line is considered at all. Patterns reach it too."""
_CERTAIN_SCORE = 0.8
"""The detector's score from which a line is certain to be text. Patterns seldom reach it."""
_MAX_TILT_DEG = 2.0
"""The largest tilt of a line that counts as horizontal."""
_SAME_PLACE_CORRELATION = 0.8
"""A line has stayed if its correlation with the same position in another frame reaches this."""
_NEARBY_CORRELATION = 0.65
"""A line that has not stayed has moved if its best correlation nearby reaches this."""
_SEARCH_RADIUS = 0.12
"""How far a line may move between two sampled frames, as a fraction of the frame's longer side."""
_PINNED_PX = 0.15
"""The largest shift of a line that counts as pinned to the frame."""
_CHANGE_LEVELS = 12
"""A pixel has changed if its grey value differs by more than this."""
_MIN_CHANGED_FRACTION = 0.2
"""The fraction of the pixels above and below a line that must change for its background to count as changing."""
_FLAT_LEVELS = 2.0
"""How much the colour of a flat background may vary, in levels."""
_MAX_BANNER_FRACTION = 0.25
"""A flat background that fills a larger fraction of the frame is a slide or a wall, not a banner."""


@dataclass(eq=False)
class TrackedTextLine:
    """A line of text that stays in one position over consecutive sampled frames.

    Attributes:
        box: The line's box, in source px.
        ground: The box of the banner behind the line, or the line's own box if there is no banner.
        first: The index of the first sampled frame that shows it.
        last: The index of the last sampled frame that shows it.
        certain: Whether the detector was confident in some frame. Otherwise the line may be a pattern.
        level: Whether the line is horizontal.
        flat: Whether its background has one colour.
        moved: Whether it was found at a nearby position in the sampled frame before or after.
        pinned: For each pair of consecutive frames that show it, whether it kept its position to a fraction of a pixel.
        behind: For each such pair, whether the image above and below it changed.
    """

    box: Box
    ground: Box
    first: int
    last: int
    certain: bool
    level: bool
    flat: bool
    moved: bool = False
    pinned: list[bool] = field(default_factory=list)
    behind: list[bool] = field(default_factory=list)


def track_text_lines(
    frames: Iterable[np.ndarray], faces: Sequence[Sequence[Box]], finder: LineFinder
) -> list[TrackedTextLine]:
    """Detect the text lines in a shot's sampled frames, and track each for as long as it stays in place.

    Args:
        frames: The sampled frames, uint8 RGB ``[H, W, 3]``.
        faces: The boxes of the faces in each frame. They are needed because eyes and teeth look like text.
        finder: The text detector.
    """
    tracked_lines: list[TrackedTextLine] = []
    previous_grey: np.ndarray | None = None
    for frame_index, (frame, frame_faces) in enumerate(zip(frames, faces, strict=True)):
        scale = min(1.0, (TEXT_SEARCH_PIXELS / (frame.shape[0] * frame.shape[1])) ** 0.5)
        image = np.asarray(cv2.resize(frame, None, fx=scale, fy=scale, interpolation=cv2.INTER_AREA))
        grey = np.asarray(cv2.cvtColor(image, cv2.COLOR_RGB2GRAY))

        # Extend the lines of the previous frame that are still in place.
        continued_lines = []
        for tracked_line in (
            earlier_line
            for earlier_line in tracked_lines
            if earlier_line.last == frame_index - 1 and previous_grey is not None
        ):
            assert previous_grey is not None
            if _track_line_into(tracked_line, previous_grey, grey, scale):
                tracked_line.last = frame_index
                continued_lines.append(tracked_line)

        # Start tracking the lines that are new in this frame.
        for line in finder(image, MIN_SCORE):
            box = Box(*(np.concatenate([line.corners.min(axis=0), line.corners.max(axis=0)]) / scale).tolist())
            matching_lines = [tracked_line for tracked_line in continued_lines if box.iou(tracked_line.box) > 0.6]
            for tracked_line in matching_lines:
                tracked_line.certain |= line.score >= _CERTAIN_SCORE
            if matching_lines or any(is_facial_feature(face, box) for face in frame_faces):
                continue
            is_flat, background_box = find_text_background(image, box, scale)
            new_line = TrackedTextLine(
                box,
                background_box,
                frame_index,
                frame_index,
                line.score >= _CERTAIN_SCORE,
                _is_horizontal(line),
                is_flat,
            )
            # The detector may have missed this line in the previous frame.
            if previous_grey is not None and _track_line_into(new_line, grey, previous_grey, scale):
                new_line.first = frame_index - 1
            tracked_lines.append(new_line)
        previous_grey = grey
    return tracked_lines


def is_facial_feature(face: Box, box: Box) -> bool:
    """Return whether a detected text box is probably just the face, or a part of it.

    The detector mistakes eyes, teeth and whole faces for text. A real caption across a face is wide and low.
    """
    is_tall = box.height > 0.5 * face.height
    return (face.holds(box.centre) and (box.width < face.width or is_tall)) or (is_tall and box.iou(face) > 0.2)


def _is_horizontal(line: Line) -> bool:
    """Return whether the top edge of a text line is horizontal, to within ``_MAX_TILT_DEG`` or one pixel."""
    dx, dy = line.corners[1] - line.corners[0]
    return bool(abs(dy) <= max(1.0, abs(dx) * np.tan(np.radians(_MAX_TILT_DEG))))


def _track_line_into(line: TrackedTextLine, grey: np.ndarray, other_grey: np.ndarray, scale: float) -> bool:
    """Return whether a line is at the same position in another frame, and record its behaviour in ``line``.

    If it has stayed, ``line.pinned`` and ``line.behind`` each get an entry. Otherwise ``line.moved`` is set if it is
    found nearby.

    Args:
        line: The line to look for.
        grey: The grey image that shows the line.
        other_grey: The grey image in which to look for it.
        scale: The size of these images relative to the source.
    """
    line_slices = box_to_slices(line.box, scale, grey.shape)
    patch = grey[line_slices]
    other_patch = other_grey[line_slices]
    if min(patch.shape) < 4:
        return False
    if float(cv2.matchTemplate(other_patch, patch, cv2.TM_CCOEFF_NORMED)[0, 0]) < _SAME_PLACE_CORRELATION:
        nearby = other_grey[box_to_slices(line.box, scale, grey.shape, _SEARCH_RADIUS * max(grey.shape))]
        line.moved |= bool(cv2.matchTemplate(nearby, patch, cv2.TM_CCOEFF_NORMED).max() >= _NEARBY_CORRELATION)
        return False
    line.pinned.append(estimate_shift_px(patch, other_patch) <= _PINNED_PX)

    # Look for change in two strips, each as high as the line, above and below its banner.
    is_changed = cv2.absdiff(grey, other_grey) > _CHANGE_LEVELS
    padded_slices = box_to_slices(line.ground, scale, grey.shape, len(patch))
    background_slices = box_to_slices(line.ground, scale, grey.shape)
    above = is_changed[padded_slices[0].start : background_slices[0].start, background_slices[1]]
    below = is_changed[background_slices[0].stop : padded_slices[0].stop, background_slices[1]]
    # Require a change on both sides, because hands move above a sign on a desk.
    line.behind.append(all(side.size and side.mean() >= _MIN_CHANGED_FRACTION for side in (above, below)))
    return True


def estimate_shift_px(patch: np.ndarray, other_patch: np.ndarray) -> float:
    """Estimate how far the strongest edges of ``patch`` have moved in ``other_patch``, by one Lucas-Kanade step.

    The estimate is valid only for shifts of less than a pixel.
    """
    gradients = np.stack(
        [cv2.Sobel(patch, cv2.CV_32F, *axis, scale=1 / 8).ravel() for axis in ((1, 0), (0, 1))], axis=1
    )
    strength = np.linalg.norm(gradients, axis=1)
    is_strong = strength >= np.quantile(strength, 0.8)
    difference = other_patch.ravel().astype(np.float32) - patch.ravel()
    return float(np.linalg.norm(np.linalg.lstsq(gradients[is_strong], difference[is_strong], rcond=None)[0]))


def find_text_background(image: np.ndarray, box: Box, scale: float) -> tuple[bool, Box]:
    """Check whether a text box stands on one flat colour, and find the banner of that colour.

    Args:
        image: The RGB frame, downscaled by ``scale``.
        box: The text's box, in source px.
        scale: The size of the image relative to the source.

    Returns:
        Whether the background is flat, and the banner's box in source px. If there is no banner, the box is the text's
        own.
    """
    # The background is flat if 70 % of the pixels just above and below the text have about the same colour.
    rows, columns = box_to_slices(box, scale, image.shape, 1)
    border_pixels = np.concatenate([image[rows.start, columns], image[rows.stop - 1, columns]]).astype(np.int16)
    colour = np.median(border_pixels, axis=0)
    if np.quantile(np.abs(border_pixels - colour).max(axis=1), 0.7) > _FLAT_LEVELS:
        return False, box

    # Flood-fill that colour outwards from the text. The filled area is a banner if it is not too large, and fills
    # enough of its bounding box to be roughly rectangular.
    colour_mask = np.asarray(
        cv2.inRange(image, np.maximum(colour - 4 * _FLAT_LEVELS, 0), np.minimum(colour + 4 * _FLAT_LEVELS, 255))
    )
    colour_mask[rows, columns] = 255
    num_filled, _, _, (x, y, width, height) = cv2.floodFill(colour_mask, None, (columns.start, rows.start), (128,))
    is_banner = width * height <= _MAX_BANNER_FRACTION * colour_mask.size and num_filled >= 0.6 * width * height
    return True, Box(x / scale, y / scale, (x + width) / scale, (y + height) / scale) if is_banner else box


def box_to_slices(box: Box, scale: float, shape: tuple[int, ...], margin: float = 0) -> tuple[slice, slice]:
    """Return the row and column slices of ``box`` in an image of the given ``shape``. They cover at least one pixel.

    The box is first multiplied by ``scale``, and then extended by ``margin`` px of the image.
    """

    def to_slice(start: float, stop: float, limit: int) -> slice:  # NumPy would be slow on single numbers.
        low = round(min(max(start * scale - margin, 0), limit - 1))
        return slice(low, round(min(max(stop * scale + margin, low + 1), limit)))

    return to_slice(box.y0, box.y1, shape[0]), to_slice(box.x0, box.x1, shape[1])
