"""One fixed crop per sample, resized to 480 × 720: the framing of SkyReels-A1 §5.1.

A crop that followed the face would add its own motion to landmarks and flow, so it stands still.
"""

import hashlib
from collections.abc import Sequence
from dataclasses import dataclass
from math import ceil, floor
from typing import Literal

import cv2
import numpy as np
from PIL import Image
from pydantic import Field

from faceloom.config import Section
from faceloom.landmarks._ranks import interpolate_percentile, median
from faceloom.landmarks.landmarker import Box, Region
from faceloom.shards.schema import HEIGHT, WIDTH

_ASPECT = WIDTH / HEIGHT


class CropConfig(Section):
    """Where the crop lies, and how far it may enlarge the source."""

    mode: Literal["mix", "wide", "portrait", "release"] = "mix"
    """``wide``: the largest crop. ``portrait``: a crop of which the face fills a random share. ``mix``: one of the two, by
    clip. ``release``: the centre crop or black side bars of the published inference code, wherever the face is. All random
    choices depend on the clip id alone."""
    portrait_min_share: float = Field(0.25, gt=0, le=1)
    """Smallest height of the face as a share of the crop's height, in ``portrait`` mode."""
    portrait_max_share: float = Field(0.55, gt=0, le=1)
    """Largest height of the face as a share of the crop's height, in ``portrait`` mode. Shares are drawn uniformly between
    the two limits."""
    max_upscale: float = Field(4 / 3, gt=0)
    """Largest enlargement, in output px per source px. The default requires a source of 360p."""
    max_pad_share: float = 0.5
    """Largest share of the output's width that black bars may fill."""
    max_outside_share: float = 0.1
    """Largest share of frames in which more than 15 % of the face's box may be out of frame."""
    min_headroom: float = Field(0.1, exclude_if=lambda room: room == 0.1)
    """With the framing ``auto``: minimum room above the forehead, in heights of the face. Hair takes about 0.3."""
    max_off_centre: float = Field(0.27, ge=0, exclude_if=lambda share: share == 0.27)
    """With the framing ``auto``: how far the face may be from the middle in 90 % of the frames, as a share of the crop's
    width."""
    search: bool = Field(False, exclude_if=lambda wanted: not wanted)
    """With the framing ``auto`` and ``export.sizes``: whether all scales and places are searched for the crop that shows
    least of other people and of what may be an overlay. It never cuts the head for that."""
    max_above_head: float | None = Field(None, gt=0, le=1, exclude_if=lambda share: share is None)
    """With ``search``: at most this share of a crop's height lies above the head, unless the source allows no such crop."""
    yuv: bool = Field(False, exclude_if=lambda wanted: not wanted)
    """Whether samples are cropped and scaled in YUV, as exported clips are. Through RGB, that takes longer and makes them
    one level of 255 darker than their source."""


@dataclass(frozen=True)
class CropWindow:
    """A crop of the source frame in px. Whatever lies outside ``columns`` ``[x0, x1)`` of the source becomes black bars.

    ``size`` is the width and height that it is resized to.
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
        """Output px per source px, vertically."""
        return self.size[1] / self.h

    @property
    def shown(self) -> tuple[int, int]:
        """Columns ``[x0, x1)`` of the source that the crop shows."""
        return max(self.x, self.columns[0]), min(self.x + self.w, self.columns[1])

    @property
    def _region(self) -> Region:
        """The part of the source that the crop shows."""
        x0, x1 = self.shown
        return x0, self.y, x1 - x0, self.h

    @property
    def pad_share(self) -> float:
        """Share of the crop's width that black bars fill."""
        x0, x1 = self.shown
        return 1 - (x1 - x0) / self.w

    @property
    def valid_x0x1(self) -> tuple[int, int]:
        """Columns ``[x0, x1)`` of the output that show the source, not a bar."""
        # In integers, because w * (WIDTH / w) is slightly less than WIDTH for some w, which would cost a column of the
        # picture.
        x0, x1 = self.shown
        return -(-(x0 - self.x) * self.size[0] // self.w), (x1 - self.x) * self.size[0] // self.w

    def part_inside(self, box: Box) -> float:
        """Share of ``box`` (source px) that the crop shows."""
        x0, x1 = self.shown
        width = min(x1, box.x1) - max(x0, box.x0)
        height = min(self.y + self.h, box.y1) - max(self.y, box.y0)
        return max(0.0, width) * max(0.0, height) / box.area if box.area else 0.0


def choose_window(
    boxes: np.ndarray,
    face_height_px: float,
    content: Region,
    clip_id: str,
    config: CropConfig,
    tallest: float | None = None,
) -> CropWindow:
    """The crop for a face that lies at ``boxes[T, 4]`` (bounding boxes of the landmarks: x0, y0, x1, y1, source px).

    ``face_height_px`` is its median height from forehead to chin. ``content`` is the part of the frame that may be shown: all
    of it, unless the source has bars. The crop contains the head (hair, chin, ears) in all frames but 2 % of outliers. Where
    the frame allows, the face's centre is at 0.42 of the crop's height. Sources that are too tall or too close for 3:2 get
    black bars at the sides. Heights are multiples of 4, so that 3:2 is exact.

    With ``tallest``, the crop is no higher than that, and a narrow picture gets bars where it would be enlarged too much.
    """
    return _choose_crop_around(
        usual_box(head_boxes(boxes)), middle_y(boxes), face_height_px, content, clip_id, config, tallest
    )


def _choose_crop_around(
    head: Box,
    face_y: float,
    face_height_px: float,
    content: Region,
    clip_id: str,
    config: CropConfig,
    tallest: float | None,
) -> CropWindow:
    """As :func:`choose_window`, for the :func:`usual_box` of the head and the :func:`middle_y` of the face."""
    lowest = HEIGHT / config.max_upscale - 1e-6
    barred_below, tallest = (0.0, np.inf) if tallest is None else (4 * ceil(lowest / 4), tallest)
    mode = config.mode
    left_edge, top_edge, width, height = content
    columns = (left_edge, left_edge + width)
    if mode == "release":
        if (release := _release_window(content)).h <= tallest:
            return release
        mode = "wide"
    if mode == "mix":
        mode = "wide" if _draw(clip_id, "mode") < 0.5 else "portrait"
    left = head.x0
    top = head.y0
    right = head.x1
    bottom = head.y1
    least = max(_min_crop_height_px(head, face_height_px), barred_below)
    fit = min(height, width / _ASPECT)
    low = config.portrait_min_share
    high = config.portrait_max_share
    wanted = face_height_px / (low + (high - low) * _draw(clip_id, "share")) if mode == "portrait" else fit
    # If bars cannot be avoided, the crop is as small as possible, because a larger one would only have more of them.
    tall = least if least > fit else max(wanted, least)
    limit = min(height if least > fit else fit, tallest)
    # Never smaller than the upscale limit allows, if the source has that many lines.
    tall = max(tall, lowest)
    window_h = max(4, int(min(ceil(tall / 4), limit // 4)) * 4)
    window_w = window_h * WIDTH // HEIGHT
    y = face_y - 0.42 * window_h
    if window_h >= bottom - top:
        y = _clamp(y, bottom - window_h, top)
    return CropWindow(
        x=_shift_span_inside((left + right) / 2 - window_w / 2, window_w, left_edge, width),
        y=_shift_span_inside(y, window_h, top_edge, height),
        w=window_w,
        h=window_h,
        mode=mode,
        columns=columns,
    )


def _min_crop_height_px(head: Box, face_height_px: float) -> float:
    """The height of the smallest 3:2 crop that holds ``head`` and is not filled by its face."""
    return max(1.05 * head.height, 1.05 * head.width / _ASPECT, face_height_px / 0.65)


def usual_box(boxes: np.ndarray) -> Box:
    """The box around all but 2 % of ``boxes[T, 4]`` on each side."""
    ascending = np.sort(boxes, axis=0)
    return Box(
        *interpolate_percentile(ascending[:, :2], 2).tolist(), *interpolate_percentile(ascending[:, 2:], 98).tolist()
    )


def middle_y(boxes: np.ndarray) -> float:
    """The median height of the centres of ``boxes[T, 4]``."""
    return median((boxes[:, 1] + boxes[:, 3]) / 2)


def head_boxes(faces: np.ndarray) -> np.ndarray:
    """Boxes ``[T, 4]`` (x0, y0, x1, y1) that hold hair, ears and chin of the landmark bounding boxes ``faces[T, 4]``."""
    size = faces[:, 2:] - faces[:, :2]
    return np.asarray(faces + np.concatenate([size, size], axis=1) * [-0.25, -0.45, 0.25, 0.20])


def choose_window_without(
    boxes: np.ndarray,
    face_height_px: float,
    content: Region,
    avoid: Sequence[Box],
    clip_id: str,
    config: CropConfig,
) -> CropWindow:
    """Like :func:`choose_window`, but shows nothing of ``avoid`` (boxes, source px) if limits and faces allow that.

    If the crop from the whole ``content`` shows some of these boxes, the parts of the picture on each side of them are tried,
    the largest first, if they contain all of ``boxes``. If each would need more enlargement or bars than ``config`` allows,
    the first crop stays.
    """
    first = window = choose_window(boxes, face_height_px, content, clip_id, config)
    shown = [box for box in avoid if window.part_inside(box) > 0]
    if not shown:
        return first
    keep = Box(*boxes[:, :2].min(axis=0).tolist(), *boxes[:, 2:].max(axis=0).tolist())
    corners = np.array([[box.x0, box.y0, box.x1, box.y1] for box in shown])
    around = Box(*corners[:, :2].min(axis=0).tolist(), *corners[:, 2:].max(axis=0).tolist())
    for side in _list_regions_beside(around, content, keep):
        window = choose_window(boxes, face_height_px, side, clip_id, config)
        allowed = window.upscale <= config.max_upscale and window.pad_share <= config.max_pad_share
        if allowed and not any(window.part_inside(box) > 0 for box in avoid):
            return window
    return first


def render_window(frame: np.ndarray, window: CropWindow, quick: bool = False) -> np.ndarray:
    """Cut the crop ``window`` out of ``frame`` (uint8 RGB ``[H, W, 3]``) and resize it to its size.

    Shrinking averages areas, and enlarging is bicubic. Mode ``release`` uses Pillow's bicubic filter, like the published
    code. With ``quick``, shrinking is bicubic to twice the size and then averages 2 × 2 px, which is also a little sharper.
    """
    x0, x1 = window.shown
    inside = frame[window.y : window.y + window.h, x0:x1]
    left = x0 - window.x
    right = window.x + window.w - x1
    if left or right:
        inside = cv2.copyMakeBorder(inside, 0, 0, left, right, cv2.BORDER_CONSTANT, value=(0, 0, 0))
    if window.mode == "release":
        return np.asarray(Image.fromarray(inside).resize(window.size))
    if quick and window.h > window.size[1]:
        # Bicubic reads 4 × 4 px, so it must not shrink by more than two.
        while len(inside) > 4 * window.size[1]:
            inside = cv2.resize(inside, (inside.shape[1] // 2, len(inside) // 2), interpolation=cv2.INTER_LINEAR)
        inside = cv2.resize(inside, (2 * window.size[0], 2 * window.size[1]), interpolation=cv2.INTER_CUBIC)
    method = cv2.INTER_AREA if window.h > window.size[1] else cv2.INTER_CUBIC
    return np.asarray(cv2.resize(inside, window.size, interpolation=method))


def outside_share(boxes: np.ndarray, content: Region) -> float:
    """Share of ``boxes[T, 4]`` (source px) with more than 15 % of their area outside the picture ``content``."""
    return float(outside(boxes, content).mean())


def outside(boxes: np.ndarray, content: Region) -> np.ndarray:
    """Which ``boxes[T, 4]`` (source px) have more than 15 % of their area outside the picture ``content``; bool ``[T]``."""
    x0, y0, x1, y1 = boxes.T
    left, top, width, height = content
    inside_w = np.maximum(np.minimum(x1, left + width) - np.maximum(x0, left), 0)
    inside_h = np.maximum(np.minimum(y1, top + height) - np.maximum(y0, top), 0)
    area = (x1 - x0) * (y1 - y0)
    return np.asarray(inside_w * inside_h < 0.85 * area)


def _release_window(content: Region) -> CropWindow:
    """``crop_and_resize`` of SkyReels-A1's ``inference.py``, rounding included."""
    x, y, width, height = content
    columns = (x, x + width)
    if height / width < HEIGHT / WIDTH:
        crop = int(height / HEIGHT * WIDTH)
        return CropWindow(x + (width - crop) // 2, y, crop, height, "release", columns)
    pad = int((height * WIDTH / HEIGHT - width) / 2)
    return CropWindow(x - pad, y, width + 2 * pad, height, "release", columns)


def _list_regions_beside(avoid: Box, content: Region, keep: Box) -> list[Region]:
    """The parts of ``content`` left, right, above and below ``avoid`` that contain all of ``keep``, the largest first."""
    x0, y0, w, h = content
    x1 = x0 + w
    y1 = y0 + h
    left = floor(_clamp(avoid.x0, x0, x1))
    right = ceil(_clamp(avoid.x1, x0, x1))
    above = floor(_clamp(avoid.y0, y0, y1))
    below = ceil(_clamp(avoid.y1, y0, y1))
    sides = []
    if keep.x1 <= left:
        sides.append((x0, y0, left - x0, h))
    if keep.x0 >= right:
        sides.append((right, y0, x1 - right, h))
    if keep.y1 <= above:
        sides.append((x0, y0, w, above - y0))
    if keep.y0 >= below:
        sides.append((x0, below, w, y1 - below))
    return sorted(sides, key=lambda side: -side[2] * side[3])


def _shift_span_inside(start: float, length: int, low: int, extent: int) -> int:
    """Shift a span back inside ``[low, low + extent]``. A span that is longer covers all of it."""
    spare = extent - length
    return round(_clamp(start, low + min(0, spare), low + max(0, spare)))


def _clamp(value: float, low: float, high: float) -> float:
    return float(min(max(value, low), high))


def _draw(clip_id: str, purpose: str) -> float:
    """A number in [0, 1) that depends only on the clip id and ``purpose``, not on the machine or the order of processing."""
    digest = hashlib.sha256(f"{clip_id}:{purpose}".encode()).digest()
    return int.from_bytes(digest[:8], "big") / 2**64
