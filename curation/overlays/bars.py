"""Find letterbox and pillarbox bars of any colour at the edges of a video.

Only the content inside the bars counts when sizes are measured as fractions of the frame, and only the content may be
in a crop. A *line* is a row or a column of pixels, counted inwards from one edge. A bar is a run of lines that have the
edge's colour in every frame, and that ends abruptly. Colour differences are in levels from 0 to 255.
"""

from collections.abc import Iterable

import numpy as np

from faceloom.landmarks.landmarker import Region

_MIN_BAR_FRACTION = 0.02
"""The minimum size of a bar, as a fraction of the frame's height or width. Anything thinner is taken for the edge of a
worn or badly cropped image, and is not removed.
"""
_TOLERANCE = 12
"""The largest difference from the bar's colour, in levels. Strong compression (crf 35) leaves that much on a flat
surface.
"""
_MIN_FLAT_FRACTION = 0.97
"""A line belongs to a bar if at least this fraction of its pixels has the bar's colour."""
_MAX_EDGE_FRACTION = 0.7
"""Where a bar ends, the fraction of pixels with its colour falls below this within a few lines. A backdrop of one
colour ends gradually instead, at hair and shoulders.
"""
_EDGE_WIDTH_FRACTION = 0.015
"""The distance within which a bar's colour must disappear, as a fraction of the frame's height or width."""
_BLENDED_RATIO = 0.8
"""Compression and resizing blend a few lines at the edge with the bar, so they are not part of the content. Such a line
differs from the bar's colour by less than this fraction of what the lines further inside do.
"""
_MAX_BLENDED_LINES = 3
"""The largest number of blended lines that are added to a bar."""
_SAMPLES_PER_LINE = 120
"""Roughly how many pixels of each line are checked."""


class _BarSide:
    """Measures the bar at one side of the frame.

    For each line from the edge inwards, it keeps the smallest fraction of pixels that had the edge's ``colour`` in any
    frame.
    """

    def __init__(self, colour: np.ndarray, num_lines: int) -> None:
        self._colour = colour.astype(np.int16)
        self._flat_fractions = np.ones(num_lines)
        self._differences = np.zeros(num_lines)
        """For each line, its mean difference from the edge's colour, summed over the frames."""
        # The lines reach only to the middle of the frame, so the frame has about twice as many.
        self._min_lines = max(1, int(np.ceil(_MIN_BAR_FRACTION * 2 * (num_lines - 1))))

    def add(self, lines: np.ndarray) -> None:
        """Add the lines of the next frame, ``[num_lines, pixels, 3]``, ordered from the edge inwards."""
        self._update_lines(lines, slice(0, self._min_lines))
        # Most videos have no bars. The first lines already show that, so the others can be skipped.
        if (self._flat_fractions[: self._min_lines] >= _MIN_FLAT_FRACTION).all():
            self._update_lines(lines, slice(self._min_lines, None))

    def lines(self) -> int:
        """Return the number of lines in the bar, or 0 if there is none."""
        content_lines = np.flatnonzero(self._flat_fractions < _MIN_FLAT_FRACTION)
        if not len(content_lines) or content_lines[0] < self._min_lines:
            return 0

        # A real bar ends abruptly.
        edge_fractions = self._flat_fractions[
            content_lines[0] : content_lines[0] + max(6, round(_EDGE_WIDTH_FRACTION * 2 * len(self._flat_fractions)))
        ]
        sharp_lines = np.flatnonzero(edge_fractions < _MAX_EDGE_FRACTION)
        if not len(sharp_lines):
            return 0

        # Also count the lines at the edge that are blended with the bar. The sum of a cumulative product is the number
        # of leading True values.
        edge = int(content_lines[0] + sharp_lines[0])
        edge_differences, inner_differences = np.split(
            self._differences[edge : edge + 2 * _MAX_BLENDED_LINES], [_MAX_BLENDED_LINES]
        )
        return (
            edge + int(np.cumprod(edge_differences < _BLENDED_RATIO * inner_differences.mean()).sum())
            if len(inner_differences)
            else edge
        )

    def _update_lines(self, lines: np.ndarray, line_range: slice) -> None:
        """Compare a range of one frame's lines with the edge's colour, and update their statistics."""
        # Subtract in 16 bits, because differences of unsigned bytes wrap around.
        red, green, blue = (
            np.abs(lines[line_range, :, channel].astype(np.int16) - self._colour[channel]) for channel in range(3)
        )
        difference = np.maximum(np.maximum(red, green), blue)  # This is many times faster than max over an axis of 3.
        self._differences[line_range] += difference.mean(axis=1)
        self._flat_fractions[line_range] = np.minimum(
            self._flat_fractions[line_range], 1 - (difference > _TOLERANCE).mean(axis=1)
        )


class BarFinder:
    """Finds constant bars of any colour at the edges of a video. Add its frames one by one, then call :meth:`content`."""

    def __init__(self) -> None:
        self._size: tuple[int, int] | None = None
        self._sides: list[_BarSide] = []

    def add(self, frame: np.ndarray) -> None:
        """Add the next frame, uint8 RGB ``[H, W, 3]``."""
        lines_by_side = _sample_lines_by_side(frame)
        if self._size is None:
            self._size = (frame.shape[1], frame.shape[0])
            self._sides = [_BarSide(np.median(lines[0], axis=0), len(lines)) for lines in lines_by_side]
        for side, lines in zip(self._sides, lines_by_side, strict=True):
            side.add(lines)

    def content(self) -> Region:
        """Return the region inside the bars as ``x, y, w, h`` in source px, or the whole frame if there are no bars.

        Raises:
            ValueError: If no frame was added.
        """
        if self._size is None:
            raise ValueError("no frame was added")
        width, height = self._size
        top, bottom, left, right = (side.lines() for side in self._sides)
        return left, top, width - left - right, height - top - bottom


def find_content_region(frames: Iterable[np.ndarray]) -> Region:
    """Return the region inside the bars that all ``frames`` have, as ``x, y, w, h`` in px.

    The frames are uint8 RGB ``[H, W, 3]``, all of the same size.
    """
    finder = BarFinder()
    for frame in frames:
        finder.add(frame)
    return finder.content()


def _sample_lines_by_side(frame: np.ndarray) -> list[np.ndarray]:
    """Return the subsampled lines of ``frame`` from each edge to the middle, in the order top, bottom, left, right."""
    height, width = frame.shape[:2]
    rows = frame[:, :: max(1, width // _SAMPLES_PER_LINE)]
    columns = frame[:: max(1, height // _SAMPLES_PER_LINE)].transpose(1, 0, 2)
    return [
        rows[: height // 2 + 1],
        rows[::-1][: height // 2 + 1],
        columns[: width // 2 + 1],
        columns[::-1][: width // 2 + 1],
    ]
