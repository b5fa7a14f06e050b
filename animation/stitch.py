"""Puts the model's frames back into the picture that their window was cut from."""

from collections.abc import Iterable, Iterator
from math import ceil

import cv2
import numpy as np
from numpy.typing import NDArray

from faceloom.animation.portrait import _FEATHER_FRACTION, Portrait
from faceloom.shards.schema import HEIGHT, WIDTH

_CELLS = (WIDTH // 8, HEIGHT // 8)
"""The size at which colours are compared."""
_TOLERANCES = (24, 12, 8)
"""In levels, for each round of fitting colours. What differs by much more has moved, and does not count."""
_SPREAD_CELLS = 6


def stitch(frames: Iterable[NDArray[np.uint8]], portrait: Portrait) -> Iterator[NDArray[np.uint8]]:
    """Yield copies of the portrait's picture [H, W, 3] with each of ``frames`` (uint8 [480, 720, 3]) in its window.

    The window's edges are blended, except where they are edges of the picture. Nothing outside the window changes.
    """
    window = portrait.window
    x0, x1 = window.shown
    y0 = window.y
    y1 = window.y + window.h
    left, top, right, bottom = portrait._seams
    ramp = max(1, round(_FEATHER_FRACTION * window.h))
    weight = np.outer(edge_weight(y1 - y0, ramp, top, bottom), edge_weight(x1 - x0, ramp, left, right))[..., None]
    still = portrait.picture[y0:y1, x0:x1] * (1 - weight)
    method = cv2.INTER_AREA if window.h < HEIGHT else cv2.INTER_CUBIC
    for frame in _match_picture(frames, portrait) if portrait._keeps_look else frames:
        part = cv2.resize(frame, (window.w, window.h), interpolation=method)[:, x0 - window.x : x1 - window.x]
        whole = portrait.picture.copy()
        whole[y0:y1, x0:x1] = np.rint(still + part * weight) if any(portrait._seams) else part
        yield whole


def _match_picture(frames: Iterable[NDArray[np.uint8]], portrait: Portrait) -> Iterator[NDArray[np.uint8]]:
    """Yield ``frames`` without their bars, in the colours that the picture has along the seam."""
    left, top, right, bottom = portrait._seams
    columns, rows = _CELLS
    ramp = round(_FEATHER_FRACTION * rows)
    seam = np.outer(edge_weight(rows, ramp, top, bottom), edge_weight(columns, ramp, left, right)) < 1
    x0, x1 = portrait.window.valid_x0x1
    seam[:, : x0 * columns // WIDTH] = seam[:, x1 * columns // WIDTH :] = False
    wanted = _shrink(_fill_bars(portrait.canvas, portrait))
    for frame in frames:
        filled = _fill_bars(frame, portrait)
        yield _match_colours(filled, wanted, seam) if seam.any() else filled


def _fill_bars(frame: NDArray[np.uint8], portrait: Portrait) -> NDArray[np.uint8]:
    """Repeat the picture's outer columns over the bars, which resizing would smear into it as a dark line."""
    x0, x1 = portrait.window.valid_x0x1
    smeared = ceil(1.5 * max(1, portrait.window.upscale))
    left, right = (bar + smeared if bar else 0 for bar in (x0, WIDTH - x1))
    return np.pad(frame[:, left : WIDTH - right], ((0, 0), (left, right), (0, 0)), "edge")


def _match_colours(frame: NDArray[np.uint8], wanted: np.ndarray, seam: np.ndarray) -> NDArray[np.uint8]:
    """Give ``frame`` the colours ``wanted`` [60, 90, 3] in the cells of the ``seam`` (bool [60, 90]).

    A gain and an offset for each channel correct the whole frame. What remains is corrected only near the seam.
    """
    seen = _shrink(frame)
    rest = lacking = wanted - seen
    # A plain wall cannot tell gain from offset. With these scales, a bright one gives a gain and a dark one an offset.
    scales = np.array([1 / 255, 0.25])
    terms = np.stack([seen, np.ones_like(seen)], axis=-1)[seam] * scales
    for tolerance in _TOLERANCES:
        trust = seam * np.exp(-np.square(rest / tolerance).mean(axis=-1))
        normal = np.einsum("n,nci,ncj->cij", trust[seam], terms, terms) + 0.002 * len(terms) * np.eye(2)
        target = np.einsum("n,nci,nc->ci", trust[seam], terms, lacking[seam])
        gain, offset = (np.linalg.solve(normal, target[..., None])[..., 0] * scales).T.astype(np.float32)
        rest = lacking - gain * seen - offset
    spread = cv2.GaussianBlur(np.dstack([rest * trust[..., None], trust]), (0, 0), _SPREAD_CELLS)
    offsets = cv2.resize(offset + spread[..., :3] / (spread[..., 3:] + 0.05), (WIDTH, HEIGHT))
    return np.asarray(np.rint(frame * (1 + gain) + offsets).clip(0, 255), np.uint8)


def _shrink(frame: NDArray[np.uint8]) -> np.ndarray:
    return np.asarray(cv2.resize(frame.astype(np.float32), _CELLS, interpolation=cv2.INTER_AREA))


def edge_weight(length: int, ramp: int, from_zero: bool, to_zero: bool) -> NDArray[np.float32]:
    """Weights float32 [``length``]: 1, but falling to 0 towards the chosen ends, over ``ramp`` px, as half a cosine wave."""
    weight = np.ones(length, np.float32)
    distance = (np.arange(length) + 0.5) / ramp
    for wanted, steps in ((from_zero, distance), (to_zero, distance[::-1])):
        if wanted:
            weight *= (0.5 - 0.5 * np.cos(np.pi * np.clip(steps, 0, 1))).astype(np.float32)
    return weight
