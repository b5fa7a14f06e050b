"""Choose one fixed crop per sample and resize it to 480 × 720, which is the framing of SkyReels-A1 §5.1.

The crop is static, because one that tracked the face would add its own motion to the landmarks and the optical flow.
*The release* is SkyReels-A1's published inference code.
"""

import hashlib
from dataclasses import dataclass
from math import ceil, floor

import cv2
import numpy as np
from PIL import Image

from faceloom.curation.crop.config import CropConfig
from faceloom.landmarks.landmarker import Box, Region
from faceloom.landmarks.percentiles import median
from faceloom.shards.schema import HEIGHT, WIDTH

ASPECT = WIDTH / HEIGHT
"""A sample's width divided by its height, which is 3:2."""


@dataclass(frozen=True)
class CropWindow:
    """A crop rectangle in px of the source frame.

    Attributes:
        mode: The ``crop.mode`` or ``export.framing`` by which the crop was chosen, or ``review`` for a reviewer's crop.
            The mode ``mix`` is recorded as the one that was drawn, ``wide`` or ``portrait``.
        columns: The source columns ``[x0, x1)`` that may be shown. Any part of the crop outside them becomes a black bar.
        size: The width and height to which the crop is resized.
    """

    x: int
    y: int
    w: int
    h: int
    mode: str
    columns: tuple[int, int]
    size: tuple[int, int] = (WIDTH, HEIGHT)

    @property
    def upscale(self) -> float:
        """The vertical enlargement, in output px per source px."""
        return self.size[1] / self.h

    @property
    def shown(self) -> tuple[int, int]:
        """The source columns ``[x0, x1)`` that the crop shows."""
        return max(self.x, self.columns[0]), min(self.x + self.w, self.columns[1])

    @property
    def region(self) -> Region:
        """The part of the source that the crop shows, without its bars."""
        x0, x1 = self.shown
        return x0, self.y, x1 - x0, self.h

    @property
    def pad_share(self) -> float:
        """The fraction of the crop's width that black bars fill."""
        x0, x1 = self.shown
        return 1 - (x1 - x0) / self.w

    @property
    def valid_x0x1(self) -> tuple[int, int]:
        """The output columns ``[x0, x1)`` that show the source rather than a bar."""
        # Compute in integers. In floats, w * (WIDTH / w) is slightly less than WIDTH for some w, which would lose a
        # column.
        x0, x1 = self.shown
        return -(-(x0 - self.x) * self.size[0] // self.w), (x1 - self.x) * self.size[0] // self.w

    def part_inside(self, box: Box) -> float:
        """Return the fraction of the area of ``box`` (in source px) that the crop shows, or 0 for an empty box."""
        x0, x1 = self.shown
        width = min(x1, box.x1) - max(x0, box.x0)
        height = min(self.y + self.h, box.y1) - max(self.y, box.y0)
        return max(0.0, width) * max(0.0, height) / box.area if box.area else 0.0


def choose_window(
    boxes: np.ndarray, face_height_px: float, content: Region, clip_id: str, config: CropConfig
) -> CropWindow:
    """Choose a 3:2 crop around a face.

    If the frame allows it, the crop contains the head (hair, chin and ears) in all frames but 2 % of outliers on each
    side, and has the face's centre at 0.42 of its height. A source that is too tall or too close for 3:2 gets black
    bars at the sides. The height is a multiple of 4, so that 3:2 is exact. The mode ``release`` instead crops or pads
    the centre, wherever the face is.

    Args:
        boxes: The bounding boxes of the landmarks in source px, ``[T, 4]``.
        face_height_px: The face's median height from forehead to chin.
        content: The part of the frame that may be shown.
        clip_id: The seed of the random choices.
    """
    return choose_crop_around(
        compute_enclosing_box(head_boxes(boxes)),
        middle_y(boxes),
        face_height_px,
        content,
        clip_id,
        config,
        tallest=None,
    )


def choose_crop_around(
    head: Box,
    face_y: float,
    face_height_px: float,
    content: Region,
    clip_id: str,
    config: CropConfig,
    tallest: float | None,
) -> CropWindow:
    """Choose a 3:2 crop around a head whose position is already known. :func:`choose_window` describes the result.

    Args:
        head: The :func:`compute_enclosing_box` of the head's boxes.
        face_y: The :func:`middle_y` of the face's boxes.
        face_height_px: The face's median height from forehead to chin.
        clip_id: The seed of the random choices.
        tallest: The crop's maximum height in px, or None. With a maximum, a narrow source gets bars where it would
            otherwise be enlarged too much, and the mode ``release`` falls back to ``wide`` if its crop is too tall.
    """
    # This is the smallest height within the limit on enlargement. The epsilon keeps a rounding error from pushing an
    # exact multiple of 4 up to the next. With ``tallest``, the crop gets this height even if that needs bars, as far as
    # ``tallest`` and the content's height allow.
    min_upscale_height = HEIGHT / config.max_upscale - 1e-6
    min_padded_height = 0.0 if tallest is None else 4 * ceil(min_upscale_height / 4)
    tallest = np.inf if tallest is None else tallest
    mode = config.mode
    left_edge, top_edge, width, height = content
    columns = (left_edge, left_edge + width)

    # Resolve the mode to ``wide`` or ``portrait``, unless the release's crop is used.
    if mode == "release":
        if (release_crop := _make_release_crop(content)).h <= tallest:
            return release_crop
        mode = "wide"
    if mode == "mix":
        mode = "wide" if _draw_uniform(clip_id, "mode") < 0.5 else "portrait"
    left = head.x0
    top = head.y0
    right = head.x1
    bottom = head.y1

    # Choose the height. ``wide`` wants the largest crop without bars, and ``portrait`` one of which the face fills a
    # random fraction.
    min_height = max(min_crop_height_px(head, face_height_px), min_padded_height)
    max_unpadded_height = min(height, width / ASPECT)
    min_face_fraction = config.portrait_min_share
    max_face_fraction = config.portrait_max_share
    wanted_height = (
        face_height_px / (min_face_fraction + (max_face_fraction - min_face_fraction) * _draw_uniform(clip_id, "share"))
        if mode == "portrait"
        else max_unpadded_height
    )
    # If bars cannot be avoided, the crop is as small as possible, because a larger one would only have more of them.
    crop_height = min_height if min_height > max_unpadded_height else max(wanted_height, min_height)
    height_limit = min(height if min_height > max_unpadded_height else max_unpadded_height, tallest)
    # The crop is never so small that it exceeds the limit on enlargement, provided that the source has enough lines.
    crop_height = max(crop_height, min_upscale_height)
    window_h = max(4, int(min(ceil(crop_height / 4), height_limit // 4)) * 4)
    window_w = window_h * WIDTH // HEIGHT

    # Place the face at 0.42 of the height, but keep the whole head inside if it fits.
    y = face_y - 0.42 * window_h
    if window_h >= bottom - top:
        y = clamp(y, bottom - window_h, top)
    return CropWindow(
        x=shift_span_inside((left + right) / 2 - window_w / 2, window_w, left_edge, width),
        y=shift_span_inside(y, window_h, top_edge, height),
        w=window_w,
        h=window_h,
        mode=mode,
        columns=columns,
    )


def min_crop_height_px(head: Box, face_height_px: float) -> float:
    """Return the height of the smallest 3:2 crop that holds ``head`` with a margin, with the face at most 65 % of it."""
    return max(1.05 * head.height, 1.05 * head.width / ASPECT, face_height_px / 0.65)


def compute_enclosing_box(boxes: np.ndarray) -> Box:
    """Return the box around ``boxes`` ``[T, 4]``, ignoring the outermost 2 % on each side."""
    return Box(*np.percentile(boxes[:, :2], 2, axis=0).tolist(), *np.percentile(boxes[:, 2:], 98, axis=0).tolist())


def middle_y(boxes: np.ndarray) -> float:
    """Return the median y coordinate of the centres of ``boxes`` ``[T, 4]``."""
    return median((boxes[:, 1] + boxes[:, 3]) / 2)


def head_boxes(faces: np.ndarray) -> np.ndarray:
    """Expand the bounding boxes of landmarks, ``[T, 4]``, so that they also hold the hair, the ears and the chin."""
    size = faces[:, 2:] - faces[:, :2]
    return np.asarray(faces + np.concatenate([size, size], axis=1) * [-0.25, -0.45, 0.25, 0.20])


def render_window(frame: np.ndarray, window: CropWindow, quick: bool = False) -> np.ndarray:
    """Crop ``frame`` (uint8 RGB ``[H, W, 3]``, or one plane), add the bars, and resize it to ``window.size``.

    Shrinking averages areas, and enlarging is bicubic. The mode ``release`` uses Pillow's bicubic filter, like
    SkyReels-A1's published code.

    Args:
        quick: Shrink bicubically to twice the size, and then average 2 × 2 px. This is faster, and a little sharper.
    """
    x0, x1 = window.shown
    pixels = frame[window.y : window.y + window.h, x0:x1]
    left_bar = x0 - window.x
    right_bar = window.x + window.w - x1
    if left_bar or right_bar:
        pixels = cv2.copyMakeBorder(pixels, 0, 0, left_bar, right_bar, cv2.BORDER_CONSTANT, value=(0, 0, 0))
    if window.mode == "release":
        return np.asarray(Image.fromarray(pixels).resize(window.size))
    if quick and window.h > window.size[1]:
        # Bicubic interpolation reads 4 × 4 px, so it must not shrink by more than a factor of two.
        while len(pixels) > 4 * window.size[1]:
            pixels = cv2.resize(pixels, (pixels.shape[1] // 2, len(pixels) // 2), interpolation=cv2.INTER_LINEAR)
        pixels = cv2.resize(pixels, (2 * window.size[0], 2 * window.size[1]), interpolation=cv2.INTER_CUBIC)
    interpolation = cv2.INTER_AREA if window.h > window.size[1] else cv2.INTER_CUBIC
    return np.asarray(cv2.resize(pixels, window.size, interpolation=interpolation))


def compute_outside_fraction(boxes: np.ndarray, content: Region) -> float:
    """Return the fraction of ``boxes[T, 4]`` (source px) that have more than 15 % of their area outside ``content``."""
    return float(outside(boxes, content).mean())


def outside(boxes: np.ndarray, content: Region) -> np.ndarray:
    """Return a mask of the ``boxes[T, 4]`` (source px) that have more than 15 % of their area outside ``content``."""
    x0, y0, x1, y1 = boxes.T
    left, top, width, height = content
    inside_w = np.maximum(np.minimum(x1, left + width) - np.maximum(x0, left), 0)
    inside_h = np.maximum(np.minimum(y1, top + height) - np.maximum(y0, top), 0)
    area = (x1 - x0) * (y1 - y0)
    return np.asarray(inside_w * inside_h < 0.85 * area)


def _make_release_crop(content: Region) -> CropWindow:
    """Return the crop that ``crop_and_resize`` in SkyReels-A1's ``inference.py`` makes, with the same rounding."""
    x, y, width, height = content
    columns = (x, x + width)
    if height / width < HEIGHT / WIDTH:
        crop_width = int(height / HEIGHT * WIDTH)
        return CropWindow(x + (width - crop_width) // 2, y, crop_width, height, "release", columns)
    pad = int((height * WIDTH / HEIGHT - width) / 2)
    return CropWindow(x - pad, y, width + 2 * pad, height, "release", columns)


def list_regions_beside(avoid: Box, content: Region, keep: Box) -> list[Region]:
    """List the parts of ``content`` to the left, right, top and bottom of the box ``avoid``, largest first.

    Args:
        keep: Only the sides on which this box lies entirely are listed.
    """
    x0, y0, w, h = content
    x1 = x0 + w
    y1 = y0 + h
    left = floor(clamp(avoid.x0, x0, x1))
    right = ceil(clamp(avoid.x1, x0, x1))
    above = floor(clamp(avoid.y0, y0, y1))
    below = ceil(clamp(avoid.y1, y0, y1))
    regions = []
    if keep.x1 <= left:
        regions.append((x0, y0, left - x0, h))
    if keep.x0 >= right:
        regions.append((right, y0, x1 - right, h))
    if keep.y1 <= above:
        regions.append((x0, y0, w, above - y0))
    if keep.y0 >= below:
        regions.append((x0, below, w, y1 - below))
    return sorted(regions, key=lambda region: -region[2] * region[3])


def shift_span_inside(start: float, length: int, low: int, extent: int) -> int:
    """Return the rounded start of a span after shifting it into ``[low, low + extent]``, which a longer span covers."""
    spare = extent - length
    return round(clamp(start, low + min(0, spare), low + max(0, spare)))


def clamp(value: float, low: float, high: float) -> float:
    """Limit ``value`` to the range from ``low`` to ``high``."""
    return float(min(max(value, low), high))


def _draw_uniform(clip_id: str, purpose: str) -> float:
    """Return a pseudo-random number in [0, 1) that depends on the arguments alone, not on machine or call order."""
    digest = hashlib.sha256(f"{clip_id}:{purpose}".encode()).digest()
    return int.from_bytes(digest[:8], "big") / 2**64
