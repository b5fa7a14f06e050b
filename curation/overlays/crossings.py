"""Find the straight edges that pass behind a person, such as the upright of a bookshelf. They are no seams.

A face's box may also reach over a real seam, because the detector completes a face that the seam cuts off. But the seam
is then visible along the face, whereas a line in the room is hidden by it. And when the layout changes, a face may move
to where the seam was, but the rest of the line is then gone too.

Axis 0 is x (vertical lines), and axis 1 is y (horizontal lines). Positions are in px of the downscaled image.
"""

from collections.abc import Sequence

import numpy as np
import scipy

from faceloom.curation.overlays.insets import MIN_EDGE_FRAME_FRACTION, InsetFinder
from faceloom.landmarks.landmarker import Box, Region

_MIN_LINE_SUPPORT = 0.25
"""The fraction of a line that must be visible in most frames for it to be examined."""
_FACE_MARGIN = 0.1
"""The fraction of a face's box that is ignored on each side, because it may show the background."""
_HEAD_MARGIN = 0.5
"""How far the hair may reach beyond a face's box, as a fraction of the box's size."""
_MAX_HIDDEN_SUPPORT = 0.35
"""A face hides a line if less than this fraction of the line is visible across it. Eyes and nose have edges too."""
_MIN_PRESENT_SUPPORT = 0.7
"""A line is present in a frame if this fraction of its static part is visible on one side of the head."""
_MIN_LENGTH_PX = 15
"""The shortest part of a line from which anything is concluded."""
_MIN_HIDDEN_FRAMES = 2
"""The number of frames in which a face must hide a line. A single detection is often a hand or a pattern."""
_CHEST_HALF_WIDTH = 1.2
"""How far the chest reaches to either side of the face's centre, in face widths."""
_CHEST_DEPTHS = (0.5, 1.5)
"""Where the chest begins and ends below the chin, in face heights."""
_MAX_STEP_RATIO = 2.0
"""Clothes continue across a line if the step there is less than this multiple of the typical step around it."""
_STEP_WINDOW_PX = 17
"""The number of columns in which that typical step is measured."""


def find_crossed_lines(
    edges: InsetFinder, faces: Sequence[Box], face_boxes: Sequence[Sequence[Box]], region: Region, axis: int
) -> np.ndarray:
    """Return the positions of the static lines that pass behind a face or a chest, counted from the start of ``region``.

    Args:
        edges: Holds the edges of the shot's census frames.
        faces: The usual box of each person's face, in source px.
        face_boxes: All faces of each census frame, in source px.
        region: The part of the frame to search, in source px. People elsewhere do not count, because a seam may end at
            their panel.
        axis: The axis along which positions are counted.
    """
    assert edges.vertical_edges is not None
    assert edges.horizontal_edges is not None
    x, y, width, height = (round(value * edges.scale) for value in region)
    inside = np.s_[y : y + height, x : x + width]

    def get_bounds(box: Box) -> np.ndarray:
        return np.asarray(np.array([[box.x0, box.x1], [box.y0, box.y1]]) * edges.scale - [[x], [y]])

    def crop_lines(is_edge: np.ndarray) -> np.ndarray:
        return is_edge[inside] if axis else is_edge[inside].T

    is_static_edge = [
        edge_counts >= MIN_EDGE_FRAME_FRACTION * edges.num_frames
        for edge_counts in (edges.vertical_edges, edges.horizontal_edges)
    ]
    is_static = scipy.ndimage.maximum_filter1d(crop_lines(is_static_edge[axis]), 3, axis=0)
    positions = np.flatnonzero(is_static.mean(axis=1) >= _MIN_LINE_SUPPORT)

    # A face crosses a line if it hides it in most of the frames in which the two meet.
    num_met = np.zeros(len(is_static), int)
    num_hidden = np.zeros(len(is_static), int)
    for frame_index, boxes in enumerate(face_boxes):
        for bounds in map(get_bounds, boxes):
            face_bounds = _widen(bounds, -_FACE_MARGIN)
            met = positions[(face_bounds[axis, 0] <= positions) & (positions < face_bounds[axis, 1])]
            start, stop = face_bounds[1 - axis]
            if not len(met) or not 0 <= start < stop <= is_static.shape[1]:
                continue
            neighbours = (met[:, None] + [-1, 0, 1]).clip(0, len(is_static) - 1)
            is_visible = crop_lines(edges.get_frame_edges(frame_index, axis))[neighbours].any(axis=1)
            is_present = _is_present(is_visible, is_static[met], _widen(bounds, _HEAD_MARGIN)[1 - axis])
            num_met[met] += is_present
            num_hidden[met] += is_present & (is_visible[:, start:stop].mean(axis=1) < _MAX_HIDDEN_SUPPORT)
    is_crossed = (num_hidden >= _MIN_HIDDEN_FRAMES) & (2 * num_hidden > num_met)

    if axis == 0:
        assert edges.vertical_steps is not None
        for face in faces:
            is_crossed |= _is_behind_chest(edges.vertical_steps[inside], is_static_edge[1][inside], get_bounds(face))
    return positions[is_crossed[positions]]


def _widen(bounds: np.ndarray, margin: float) -> np.ndarray:
    """Move the start and stop on each axis, ``[2, 2]``, outwards by a fraction of their distance, and round them."""
    return np.asarray(np.round(bounds + margin * np.diff(bounds) * [-1, 1]), int)


def _is_present(is_visible: np.ndarray, is_static: np.ndarray, head_span: np.ndarray) -> np.ndarray:
    """Return which of K lines a frame shows on at least one side of a head. The body may hide the other side.

    Args:
        is_visible: Where along each line this frame has an edge, ``[K, L]``.
        is_static: Where most frames have one, ``[K, L]``.
        head_span: The head's start and stop along the lines.
    """
    start, stop = head_span.clip(0)
    is_present = np.zeros(len(is_visible), bool)
    for side in (np.s_[:, :start], np.s_[:, stop:]):
        lengths = is_static[side].sum(axis=1)
        visible_lengths = (is_static[side] & is_visible[side]).sum(axis=1)
        is_present |= (lengths >= _MIN_LENGTH_PX) & (visible_lengths >= _MIN_PRESENT_SUPPORT * lengths)
    return is_present


def _is_behind_chest(steps: np.ndarray, is_horizontal_edge: np.ndarray, face_bounds: np.ndarray) -> np.ndarray:
    """Return for each column whether a person's clothes continue across it.

    Between dark clothes, a seam is too faint for an edge. But two unrelated images still differ more than neighbouring
    columns of one. Clothes without any texture prove nothing.

    Args:
        steps: The difference between each pixel and its left neighbour, summed over the frames, ``[h, w]``.
        is_horizontal_edge: A mask of the static horizontal edges, ``[h, w]``.
        face_bounds: The face's start and stop on each axis, ``[2, 2]``.
    """
    face_width, face_height = np.ptp(face_bounds, axis=1)
    (left, right), (_, chin) = np.round(face_bounds).clip(0).astype(int)
    top, bottom = np.minimum(chin + np.round(np.multiply(_CHEST_DEPTHS, face_height)).astype(int), len(steps))

    # The chest ends at a line in front of it, such as a banner's edge or the bottom of an inset.
    is_edge_below = scipy.ndimage.maximum_filter1d(is_horizontal_edge[chin:bottom, left:right], 3, axis=0)
    bottom = chin + np.cumprod(2 * is_edge_below.sum(axis=1) < right - left).sum()
    if bottom - top < _MIN_LENGTH_PX:
        return np.zeros(steps.shape[1], bool)

    column_steps = np.median(steps[top:bottom], axis=0)
    typical_steps = scipy.ndimage.median_filter(column_steps, _STEP_WINDOW_PX)
    is_continuous = scipy.ndimage.maximum_filter1d(column_steps, 3) < _MAX_STEP_RATIO * typical_steps
    is_at_chest = np.abs(np.arange(steps.shape[1]) - face_bounds[0].mean()) < _CHEST_HALF_WIDTH * face_width
    return np.asarray(is_continuous & is_at_chest)
