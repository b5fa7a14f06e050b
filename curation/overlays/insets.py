"""Find a picture-in-picture (an *inset*): a rectangle around the main face that is not the frame's own edge.

The rectangle's sides are straight edges that stay in place over the *census* frames, the sparse frames on which faces
are detected. ``panels.py``, ``walls.py``, ``crossings.py`` and ``own_picture.py`` use the same edges.
"""

import itertools

import cv2
import numpy as np
from numpy.typing import NDArray

from faceloom.curation.frames.downscale import shrink_image
from faceloom.landmarks.landmarker import Box, Region

_WIDTH = 480
"""The width in px to which wider frames are downscaled."""
_MIN_STEP_LEVELS = 6
"""The minimum difference between neighbouring pixels at an edge, in grey levels."""
_MIN_CONTRAST = 2.0
"""The minimum difference at an edge, as a multiple of the mean difference around it. Foliage and carpets are static
too, and this excludes them.
"""
_CONTRAST_WINDOW_PX = 17
"""The length of the window, centred on an edge, in which the mean difference is measured."""
MIN_EDGE_FRAME_FRACTION = 0.6
"""The fraction of the census frames in which a static edge must be visible. An edge vanishes wherever the inset has the
colour of its border.
"""
_MARGIN = 0.02
"""A line that is nearer to the content's edge than this fraction of its size is taken for that edge itself."""
_MAX_CANDIDATES = 8
"""The number of lines that are tried for each side of a rectangle."""


class InsetFinder:
    """Finds horizontal and vertical edges that stay in place over the census frames, which are added one by one."""

    def __init__(self) -> None:
        self.num_frames = 0
        """The number of frames added."""
        self.scale = 1.0
        """The width of the downscaled frames divided by that of the source."""
        self.grey: np.ndarray | None = None
        """The last frame, grey and downscaled."""
        self.first_frame: np.ndarray | None = None
        """The first frame, grey and downscaled."""
        self.colour: np.ndarray | None = None
        """The first frame, RGB and downscaled."""
        self.vertical_edges: NDArray[np.int32] | None = None
        """For each pixel, the number of frames with a vertical edge there, between one column and the next."""
        self.horizontal_edges: NDArray[np.int32] | None = None
        """For each pixel, the number of frames with a horizontal edge there, between one row and the next."""
        self.vertical_steps: NDArray[np.int32] | None = None
        """For each pixel, its difference from its left neighbour in grey levels, summed over the frames."""
        self.wall_lines: list[list[int]] = [[], []]
        """The columns and the rows whose edges ``walls.py`` has erased."""
        self._packed_edges: list[np.ndarray] = []
        """The masks of each frame's vertical and horizontal edges, at one bit per pixel."""

    def add(self, frame: np.ndarray) -> None:
        """Add the next census frame, uint8 RGB ``[H, W, 3]``."""
        grey = shrink_image(np.asarray(cv2.cvtColor(frame, cv2.COLOR_RGB2GRAY)), _WIDTH)
        self.scale = grey.shape[1] / frame.shape[1]
        self.grey = grey
        if self.first_frame is None:
            self.first_frame = grey
            self.colour = shrink_image(frame, _WIDTH).copy()
        vertical_edges = detect_edges(grey, 1)
        horizontal_edges = detect_edges(grey, 0)
        self.vertical_edges = vertical_edges if self.vertical_edges is None else self.vertical_edges + vertical_edges
        self.horizontal_edges = (
            horizontal_edges if self.horizontal_edges is None else self.horizontal_edges + horizontal_edges
        )
        steps = _measure_steps(grey, 1).astype(np.int32)
        self.vertical_steps = steps if self.vertical_steps is None else self.vertical_steps + steps
        self._packed_edges.append(np.packbits(np.array([vertical_edges, horizontal_edges], bool), axis=-1))
        self.num_frames += 1

    def get_frame_edges(self, index: int, axis: int) -> np.ndarray:
        """Return the mask ``[h, w]`` of one frame's vertical (``axis`` 0) or horizontal (``axis`` 1) edges."""
        assert self.grey is not None
        return np.unpackbits(self._packed_edges[index][axis], axis=-1, count=self.grey.shape[1]).view(bool)

    def support(self, face: Box, content: Region) -> float:
        """Return how clearly a rectangle encloses ``face``, from 0 to 1.

        This is the visible fraction of the faintest side of the best rectangle, or 0 if there is none. A side must also
        be visible next to the face, because the person's body would hide a line behind it.

        Args:
            face: The face's box, in px of the frames that were added.
            content: The region to search, in the same px.
        """
        if self.vertical_edges is None or self.horizontal_edges is None:
            return 0.0
        x0, y0, x1, y1 = (round(value * self.scale) for value in (face.x0, face.y0, face.x1, face.y1))
        content_x, content_y, content_width, content_height = (round(value * self.scale) for value in content)

        # List the candidate lines on each side of the face.
        columns = self.find_static_edges(self.vertical_edges, 1)
        rows = self.find_static_edges(self.horizontal_edges, 0).T
        margin_x = max(2, round(_MARGIN * content_width))
        margin_y = max(2, round(_MARGIN * content_height))
        lefts = find_candidate_lines(columns, range(content_x + margin_x, min(x0, columns.shape[1])), y0, y1)
        rights = find_candidate_lines(
            columns, range(max(x1, 0), min(content_x + content_width - margin_x, columns.shape[1])), y0, y1
        )
        tops = find_candidate_lines(rows, range(content_y + margin_y, min(y0, rows.shape[1])), x0, x1)
        bottoms = find_candidate_lines(
            rows, range(max(y1, 0), min(content_y + content_height - margin_y, rows.shape[1])), x0, x1
        )

        # Try every combination of four lines. Cumulative sums give the visible length of each side.
        column_sums = np.cumsum(columns, axis=0)
        row_sums = np.cumsum(rows, axis=0)
        best_support = 0.0
        for left, right, top, bottom in itertools.product(lefts, rights, tops, bottoms):
            visible_fractions = [(column_sums[bottom, x] - column_sums[top, x]) / (bottom - top) for x in (left, right)]
            visible_fractions += [(row_sums[right, y] - row_sums[left, y]) / (right - left) for y in (top, bottom)]
            best_support = max(best_support, float(min(visible_fractions)))
        return best_support

    def find_static_edges(self, edge_counts: NDArray[np.int32], axis: int) -> NDArray[np.int64]:
        """Return a 0/1 mask of the edges that occur in most frames, widened by one pixel on either side.

        Args:
            edge_counts: For each pixel, the number of frames with an edge there.
            axis: 1 for vertical edges, and 0 for horizontal ones.
        """
        is_frequent = (edge_counts >= MIN_EDGE_FRAME_FRACTION * self.num_frames).astype(np.uint8)
        kernel = np.ones((1, 3) if axis == 1 else (3, 1), np.uint8)
        return np.asarray(cv2.dilate(is_frequent, kernel)).astype(np.int64)


def detect_edges(grey: np.ndarray, axis: int) -> NDArray[np.int32]:
    """Return a 0/1 mask of the edges in ``grey[h, w]`` between neighbouring columns (``axis`` 1) or rows (``axis`` 0)."""
    steps = _measure_steps(grey, axis)
    mean_steps = cv2.boxFilter(steps, cv2.CV_32F, (_CONTRAST_WINDOW_PX, 1) if axis == 1 else (1, _CONTRAST_WINDOW_PX))
    return np.asarray((steps >= _MIN_STEP_LEVELS) & (steps >= _MIN_CONTRAST * mean_steps)).astype(np.int32)


def _measure_steps(grey: np.ndarray, axis: int) -> np.ndarray:
    """Return how much each pixel differs from that in the previous column (``axis`` 1) or row (``axis`` 0)."""
    shifted = np.hstack([grey[:, :1], grey[:, :-1]]) if axis == 1 else np.vstack([grey[:1], grey[:-1]])
    return np.asarray(cv2.absdiff(grey, shifted))


def find_candidate_lines(lines: NDArray[np.int64], positions: range, start: int, stop: int) -> list[int]:
    """Return the positions of the most visible lines, the best first. Each is visible along at least half of the range.

    Args:
        lines: A 0/1 mask of edges, in which each column is one line.
        positions: The columns to consider.
        start: The first row of the range in which visibility is measured.
        stop: The end of that range.
    """
    start = max(0, start)
    stop = min(len(lines), stop)
    if not positions or stop <= start:
        return []
    visible_fractions = lines[start:stop, positions.start : positions.stop].mean(axis=0)
    order = np.argsort(-visible_fractions, kind="stable")[:_MAX_CANDIDATES]
    return [positions.start + int(i) for i in order if visible_fractions[i] >= 0.5]
