"""Find logos in the corners of a video by their edges, whether or not they contain letters.

A logo keeps its edges while cuts and camera motion change the image behind it. Such a detection is *sure*. If the
background never changes, a small shape that stands alone in a corner may be a logo or a lamp, so it is only *doubtful*.

A *view* is a group of frames whose corner looks alike, such as the frames of one shot from a fixed camera. Grey values
are in levels from 0 to 255.
"""

import itertools
from collections.abc import Iterator, Sequence

import cv2
import numpy as np

from faceloom.curation.frames.timed_boxes import TimedBox
from faceloom.curation.overlays.overlays import ShotOverlays
from faceloom.landmarks.landmarker import Box
from faceloom.landmarks.runs import find_runs

_STEP_S = 0.5
"""The initial time between the frames that are kept."""
_MAX_FRAMES = 128
"""When more frames than this have been kept, every second one is dropped and the time between them is doubled."""
_CORNER_SIZE = (0.5, 0.3)
"""The width and height of the corner that is searched, as fractions of the frame's shorter side."""
_CHANGE_LEVELS = 12
"""The difference in grey levels from which a corner shows another view. A single pixel must change twice as much."""
_MIN_EDGE_STRENGTH = 7.0
"""The weakest gradient that counts as an edge, in levels per px. A translucent logo reaches it."""
_CLEAR_EDGE_STRENGTHS = (16.0, 32.0)
"""The edge strengths that are tried for a logo that is recognised by its shape alone. The second sets it apart from a
busy room.
"""
_MIN_EDGE_COSINE = 0.9
"""An edge is unchanged in a frame if the cosine between its gradient and the median gradient is at least this."""
_MIN_FRAME_FRACTION = 0.66
"""The fraction of the frames in which an edge must be unchanged. It is below 1 because a logo may be hidden during a
title.
"""
_MIN_CHANGED_FRACTION = 0.8
"""The fraction of the pixels around a logo that must change for it to be sure."""
_MIN_LOGO_SIDE = 0.04
"""The minimum width and height of a logo, as a fraction of the frame's shorter side."""
_MAX_CORNER_DISTANCE = 0.14
"""The largest distance of a logo from the two nearest edges of the frame, as a fraction of the frame's shorter side."""
_MIN_EDGE_DENSITY = 0.25
"""The fraction of a logo's box that must be edges. A line across a wall has less."""
_JOINING_KERNEL = np.ones((5, 5), np.uint8)
"""The dilation kernel that joins nearby edges into one shape."""


class EmblemFinder:
    """Finds logos in the corners of frames of ``size`` (width, height).

    Add the frames one by one, downscaled to about 256 × 144 px, and then call :meth:`find_emblems`.
    """

    def __init__(self, size: tuple[int, int]) -> None:
        self._size = size
        self._step_s = _STEP_S
        self._times_s: list[float] = []
        self._frames: list[np.ndarray] = []

    def add(self, time_s: float, grey: np.ndarray) -> None:
        """Add the next grey frame, uint8 ``[h, w]``. Only an evenly spaced subset of the frames is kept."""
        if not self._times_s or time_s >= self._times_s[-1] + self._step_s:
            self._times_s.append(time_s)
            self._frames.append(grey.copy())
        if len(self._frames) > _MAX_FRAMES:
            del self._times_s[1::2], self._frames[1::2]
            self._step_s *= 2

    def find_emblems(self) -> ShotOverlays:
        """Return the logos, with their boxes in source px and the times at which they are shown.

        At least one frame must have been added.
        """
        frames = np.stack(self._frames)
        times_s = np.array(self._times_s)
        logos = ShotOverlays([], [])
        height, width = frames.shape[1:]
        short_side = min(frames.shape[1:])
        corner_width, corner_height = (round(fraction * short_side) for fraction in _CORNER_SIZE)
        for row_step, column_step in itertools.product((1, -1), repeat=2):
            # Mirror the frames, so that the corner under examination is always at the top left.
            for box, is_shown, is_sure in _find_corner_logos(
                frames[:, ::row_step, ::column_step][:, :corner_height, :corner_width].astype(np.float32), short_side
            ):
                xs = (box.x0, box.x1) if column_step > 0 else (width - box.x1, width - box.x0)
                ys = (box.y0, box.y1) if row_step > 0 else (height - box.y1, height - box.y0)
                source_box = Box(*(np.column_stack([xs, ys]) * self._size / (width, height)).ravel().tolist())
                (logos.sure if is_sure else logos.doubtful).extend(
                    TimedBox(source_box, float(times_s[start] - self._step_s), float(times_s[stop - 1] + self._step_s))
                    for start, stop in find_runs(is_shown)
                )
        return logos


def _find_corner_logos(corners: np.ndarray, short_side: int) -> Iterator[tuple[Box, np.ndarray, bool]]:
    """Find the logos in the top left corner of the frames.

    Args:
        corners: The corner of each frame, ``[N, h, w]``.
        short_side: The shorter side of the whole frame, in the same px.

    Yields:
        A logo's box in px of the corner, a mask ``[N]`` of the frames that show it, and whether the detection is sure.
    """
    if min(corners.shape[1:]) < len(_JOINING_KERNEL):
        return
    gradients = np.stack(np.gradient(corners, axis=(1, 2)), axis=1)
    view_ids = _group_by_view(corners)
    first_frames = np.unique(view_ids)
    commonest_view_frames = np.flatnonzero(view_ids == np.bincount(view_ids).argmax())
    # A shape is a sure logo if it survives changes of view while its surroundings change. Each view counts once,
    # however long its shot lasts.
    for box, is_shown in (
        _find_static_shapes(gradients, first_frames, [_MIN_EDGE_STRENGTH], short_side) if len(first_frames) > 1 else ()
    ):
        box_mask = np.zeros(corners.shape[1:], np.uint8)
        box_mask[int(box.y0) : int(box.y1), int(box.x0) : int(box.x1)] = 1
        surrounding_pixels = corners[is_shown][:, cv2.dilate(box_mask, _JOINING_KERNEL) > box_mask]
        if (
            len(surrounding_pixels)
            and np.mean(np.ptp(surrounding_pixels, axis=0) > 2 * _CHANGE_LEVELS) >= _MIN_CHANGED_FRACTION
        ):
            yield box, is_shown, True

    # A shape with clear edges within the commonest view may also be a thing in the room.
    yield from (
        (box, is_shown, False)
        for box, is_shown in _find_static_shapes(gradients, commonest_view_frames, _CLEAR_EDGE_STRENGTHS, short_side)
    )


def _group_by_view(corners: np.ndarray) -> np.ndarray:
    """Group the images ``corners[N, h, w]`` by view, and return for each the index of its view's first image, ``[N]``.

    Images are compared up to brightness and contrast, so a flash or a fade does not start a new view.
    """
    centred = (corners - corners.mean(axis=(1, 2), keepdims=True)).reshape(len(corners), -1)
    covariances = centred @ centred.T / centred.shape[1]
    variances = covariances.diagonal() + 1e-3

    # The distance of two images is the larger of their variances times ``1 - correlation²``. That is the mean squared
    # error that remains after fitting the brightness and contrast of one image to the other.
    unexplained_variances = np.maximum.outer(variances, variances) * (
        1 - covariances**2 / np.outer(variances, variances)
    )

    # Each image joins the nearest known view, or starts a new one if all are too far. The first image starts view 0.
    view_ids = np.zeros(len(corners), int)
    for index, distances in enumerate(unexplained_variances):
        known_views = np.unique(view_ids)
        view_ids[index] = (
            index
            if distances[known_views].min() >= _CHANGE_LEVELS**2 and index
            else known_views[distances[known_views].argmin()]
        )
    return view_ids


def _find_static_shapes(
    gradients: np.ndarray, frame_indices: np.ndarray, min_strengths: Sequence[float], short_side: int
) -> Iterator[tuple[Box, np.ndarray]]:
    """Find small shapes whose edges stay the same in most of the selected frames.

    Args:
        gradients: The gradients of all frames, ``[N, 2, h, w]``.
        frame_indices: The frames in which the edges must stay.
        min_strengths: The thresholds for the strength of an edge, in levels per px. The search is repeated for each.
        short_side: The shorter side of the whole frame.

    Yields:
        A shape's box, and a mask ``[N]`` of the frames that show it.
    """
    sorted_gradients = np.sort(gradients[frame_indices], axis=0)  # Sorting is faster than np.median.
    median_gradient = (sorted_gradients[(len(frame_indices) - 1) // 2] + sorted_gradients[len(frame_indices) // 2]) / 2
    strengths = np.linalg.norm(gradients, axis=1)
    median_strength = np.linalg.norm(median_gradient, axis=0)
    is_unchanged = (strengths >= _MIN_EDGE_STRENGTH) & (
        (gradients * median_gradient).sum(axis=1) >= _MIN_EDGE_COSINE * strengths * median_strength
    )

    # An edge must also be unchanged in at least three frames, or in all of them if there are fewer.
    is_static = is_unchanged[frame_indices].sum(axis=0) >= max(
        _MIN_FRAME_FRACTION * len(frame_indices), min(len(frame_indices), 3)
    )
    is_static[:2] = is_static[:, :2] = False  # Many videos have a dark line at the frame's edge.

    # A frame shows a shape if at least half of the shape's edges are unchanged in it.
    for min_strength in min_strengths:
        for box, edges in _split_into_logos(is_static & (median_strength >= min_strength), short_side):
            yield box, is_unchanged[:, edges].mean(axis=1) >= 0.5


def _split_into_logos(static_edges: np.ndarray, short_side: int) -> Iterator[tuple[Box, np.ndarray]]:
    """Yield the box and the edge mask of each shape in ``static_edges[h, w]`` that has the size and position of a logo."""
    num_labels, labels, rects, _ = cv2.connectedComponentsWithStats(
        cv2.dilate(static_edges.astype(np.uint8), _JOINING_KERNEL)
    )
    for label in range(1, num_labels):
        x, y, width, height = rects[label, :4].tolist()
        edges = static_edges & (labels == label)
        sides = np.ptp(np.nonzero(edges), axis=1) + 1

        # The shape must start near the corner, and end before the searched area does. Otherwise it may be part of
        # something larger.
        is_within_corner = (
            max(x, y) <= _MAX_CORNER_DISTANCE * short_side
            and x + width < edges.shape[1]
            and y + height < edges.shape[0]
        )
        if (
            is_within_corner
            and sides.min() >= _MIN_LOGO_SIDE * short_side
            and edges.sum() >= _MIN_EDGE_DENSITY * sides.prod()
        ):
            yield Box(x, y, x + width, y + height), edges
