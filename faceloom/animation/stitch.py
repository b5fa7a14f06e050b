"""Blend generated frames back into the portrait image from which their crop window was taken.

The frames are feathered at the seams, and their colours can be matched to the image there, which hides the model's
colour shift.

The crop window is in px of the image, and extends beyond its sides where there are bars. Its ``shown`` are the image
columns ``[x0, x1)`` that it covers, ``valid_x0x1`` are the same columns in the model's frame, and ``upscale`` is frame
px per image px.
"""

from collections.abc import Iterable, Iterator
from math import ceil

import cv2
import numpy as np
from numpy.typing import NDArray

from faceloom.animation.portrait import FEATHER_FRACTION, Portrait
from faceloom.shards.schema import HEIGHT, WIDTH

_GRID_SIZE = (WIDTH // 8, HEIGHT // 8)
"""The width and height of the coarse grid on which colours are compared. Each cell covers 8×8 px."""
_COLOUR_TOLERANCES = (24, 12, 8)
"""The tolerance for each round of the colour fit, in levels of 255. A cell that differs by much more has moved, and is
ignored.
"""
_BLUR_SIGMA_CELLS = 6
"""How far the local colour correction spreads from the seam, as the σ of a Gaussian blur in grid cells."""


def stitch(frames: Iterable[NDArray[np.uint8]], portrait: Portrait) -> Iterator[NDArray[np.uint8]]:
    """Yield, for each generated frame, a copy of the portrait's image ``[H, W, 3]`` with that frame in its crop window.

    The window's edges are feathered, except where they are edges of the image. With the setting ``keep_look``, the
    frame's colours are first matched to the image along the seams. Nothing outside the window changes.

    Args:
        frames: The model's frames, uint8 ``[480, 720, 3]``.
    """
    window = portrait.window
    x0, x1 = window.shown
    y0 = window.y
    y1 = window.y + window.h
    has_left_seam, has_top_seam, has_right_seam, has_bottom_seam = portrait.seams
    ramp_px = max(1, round(FEATHER_FRACTION * window.h))
    weight = np.outer(
        edge_weight(y1 - y0, ramp_px, has_top_seam, has_bottom_seam),
        edge_weight(x1 - x0, ramp_px, has_left_seam, has_right_seam),
    )[..., None]
    weighted_background = portrait.picture[y0:y1, x0:x1] * (1 - weight)
    interpolation = cv2.INTER_AREA if window.h < HEIGHT else cv2.INTER_CUBIC

    for frame in _match_frames_to_image(frames, portrait) if portrait.keeps_look else frames:
        patch = cv2.resize(frame, (window.w, window.h), interpolation=interpolation)[:, x0 - window.x : x1 - window.x]
        composite = portrait.picture.copy()
        composite[y0:y1, x0:x1] = np.rint(weighted_background + patch * weight) if any(portrait.seams) else patch
        yield composite


def _match_frames_to_image(frames: Iterable[NDArray[np.uint8]], portrait: Portrait) -> Iterator[NDArray[np.uint8]]:
    """Yield the frames with their black bars filled in, and their colours matched to the portrait along the seams."""
    has_left_seam, has_top_seam, has_right_seam, has_bottom_seam = portrait.seams
    num_columns, num_rows = _GRID_SIZE
    ramp_cells = round(FEATHER_FRACTION * num_rows)

    # Compare colours in the cells that are feathered, which have a weight below 1, but not in those of the bars.
    seam_mask = (
        np.outer(
            edge_weight(num_rows, ramp_cells, has_top_seam, has_bottom_seam),
            edge_weight(num_columns, ramp_cells, has_left_seam, has_right_seam),
        )
        < 1
    )
    x0, x1 = portrait.window.valid_x0x1
    seam_mask[:, : x0 * num_columns // WIDTH] = seam_mask[:, x1 * num_columns // WIDTH :] = False
    target_colours = _average_grid_cells(_fill_bars(portrait.canvas, portrait))
    for frame in frames:
        filled_frame = _fill_bars(frame, portrait)
        yield _match_colours(filled_frame, target_colours, seam_mask) if seam_mask.any() else filled_frame


def _fill_bars(frame: NDArray[np.uint8], portrait: Portrait) -> NDArray[np.uint8]:
    """Cover a frame's black bars by repeating the outer columns of its content.

    Resizing would otherwise smear the bars into the image as a dark line.
    """
    x0, x1 = portrait.window.valid_x0x1

    # Also replace the content next to each bar: 1.5 px of the image or of the frame, whichever is wider.
    margin_px = ceil(1.5 * max(1, portrait.window.upscale))
    left, right = (bar_width + margin_px if bar_width else 0 for bar_width in (x0, WIDTH - x1))
    return np.pad(frame[:, left : WIDTH - right], ((0, 0), (left, right), (0, 0)), "edge")


def _match_colours(frame: NDArray[np.uint8], target_colours: np.ndarray, seam_mask: np.ndarray) -> NDArray[np.uint8]:
    """Correct the colours of a frame so that they match the portrait along the seams.

    A gain and an offset per channel are fitted by iteratively reweighted least squares, and correct the whole frame.
    The remaining error is corrected only near the seams.

    Args:
        frame: A generated frame, uint8 ``[480, 720, 3]``.
        target_colours: The portrait's mean colour in each grid cell, ``[60, 90, 3]``.
        seam_mask: Which cells lie on a seam, bool ``[60, 90]``.
    """
    frame_colours = _average_grid_cells(frame)
    residual = colour_error = target_colours - frame_colours
    # On a plain wall, gain and offset cannot be distinguished. With these scales, the regularised fit corrects a bright
    # wall by a gain and a dark one by an offset.
    scales = np.array([1 / 255, 0.25])
    regressors = np.stack([frame_colours, np.ones_like(frame_colours)], axis=-1)[seam_mask] * scales

    # Each round weights the cells by how well the previous fit explains them, and solves one 2 × 2 ridge regression per
    # channel. The penalty of 0.002 per cell pulls the correction towards none. ``gain`` is the deviation from a factor
    # of 1.
    for tolerance in _COLOUR_TOLERANCES:
        cell_weights = seam_mask * np.exp(-np.square(residual / tolerance).mean(axis=-1))
        normal_matrix = np.einsum("n,nci,ncj->cij", cell_weights[seam_mask], regressors, regressors) + 0.002 * len(
            regressors
        ) * np.eye(2)
        right_side = np.einsum("n,nci,nc->ci", cell_weights[seam_mask], regressors, colour_error[seam_mask])
        gain, offset = (np.linalg.solve(normal_matrix, right_side[..., None])[..., 0] * scales).T.astype(np.float32)
        residual = colour_error - gain * frame_colours - offset

    # Spread the remaining error from the seam into its surroundings, as a weighted mean that fades with distance.
    # The 0.05 in the denominator causes the fading where the blurred weights approach 0.
    blurred = cv2.GaussianBlur(np.dstack([residual * cell_weights[..., None], cell_weights]), (0, 0), _BLUR_SIGMA_CELLS)
    offset_map = cv2.resize(offset + blurred[..., :3] / (blurred[..., 3:] + 0.05), (WIDTH, HEIGHT))
    return np.asarray(np.rint(frame * (1 + gain) + offset_map).clip(0, 255), np.uint8)


def _average_grid_cells(frame: NDArray[np.uint8]) -> np.ndarray:
    """Return the mean colour of each 8×8 px cell of a frame, float32 ``[60, 90, 3]``."""
    return np.asarray(cv2.resize(frame.astype(np.float32), _GRID_SIZE, interpolation=cv2.INTER_AREA))


def edge_weight(length: int, ramp: int, from_zero: bool, to_zero: bool) -> NDArray[np.float32]:
    """Return blending weights, float32 ``[length]``, which are 1 but fall towards 0 at the chosen ends as half a cosine
    wave.

    Args:
        ramp: The number of elements over which the weights fall.
        from_zero: Fade at the start.
        to_zero: Fade at the end.
    """
    weight = np.ones(length, np.float32)
    distance = (np.arange(length) + 0.5) / ramp
    for should_fade, edge_distance in ((from_zero, distance), (to_zero, distance[::-1])):
        if should_fade:
            weight *= (0.5 - 0.5 * np.cos(np.pi * np.clip(edge_distance, 0, 1))).astype(np.float32)
    return weight
