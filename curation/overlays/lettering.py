"""Examine a detected line of text: whether it is part of a face, how far it has moved, and what it stands on.

Frames are downscaled before the search for text. Colour differences are in levels from 0 to 255.
"""

import cv2
import numpy as np

from faceloom.landmarks.landmarker import Box

TEXT_SEARCH_PIXELS = 768 * 432
"""The number of pixels to which larger frames are downscaled. At this size, subtitles are at least 14 px high."""
MIN_SCORE = 0.6
"""The detector's score from which a line is considered at all. Patterns reach it too."""
_FLAT_LEVELS = 2.0
"""How much the colour of a flat background may vary, in levels."""
_MAX_BANNER_FRACTION = 0.25
"""A flat background that fills a larger fraction of the frame is a slide or a wall, not a banner."""


def is_facial_feature(face: Box, box: Box) -> bool:
    """Return whether a detected text box is probably just the face, or a part of it.

    The detector mistakes eyes, teeth and whole faces for text. A real caption across a face is wide and low.
    """
    is_tall = box.height > 0.5 * face.height
    return (face.holds(box.centre) and (box.width < face.width or is_tall)) or (is_tall and box.iou(face) > 0.2)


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
