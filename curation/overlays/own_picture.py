"""Find the region that the camera filmed, where an editor has placed it between blurred filler or in an inset.

*Filler* is the blurred image that pads a video to another aspect ratio, and a *seam* is the straight edge where it
meets the real image. Where the screen is not split, the panel is the whole content.

The search uses the static edges that :class:`InsetFinder` has collected in downscaled frames. Rectangles and face boxes
in that image are ordered left, right, top, bottom.

The finder has seen ``num_frames`` frames of the shot, downscaled by ``scale``. For each pixel, ``vertical_edges`` and
``horizontal_edges`` count the frames with such an edge there. ``first_frame`` and ``grey`` are the first and the last
frame in grey. These arrays are None if it has seen no frame.
"""

import itertools
from collections.abc import Iterable

import numpy as np
import scipy

from faceloom.curation.overlays.insets import InsetFinder, detect_edges, find_candidate_lines
from faceloom.landmarks.landmarker import Box, Region

_SMEAR_PX = 2
"""The number of rows or columns of the downscaled image over which a border is smeared."""
_MARGIN = 0.03
"""A line that is nearer to the image's edge than this fraction of its size is taken for that edge itself."""
_MIN_SEAM_FRACTION = 0.3
"""The fraction of a filler's seam that must be visible. It is low because the filler has the image's own colours."""
_MAX_FILLER_DETAIL = 0.15
"""The largest density of edges in filler, as a multiple of the density in the real image."""
_MIN_CLOSED_SUPPORT = 0.7
"""The fraction of each side that must be visible for an inset that has all four sides."""
_MIN_CORNER_SUPPORT = 0.8
"""The fraction of each side that must be visible for an inset that has fewer sides, such as one in a corner."""
_FLAT_LEVELS = 2
"""How far the grey values of a flat background may be from their median."""
_MIN_FLAT_FRACTION = 0.7
"""The fraction of the background beside an inset that must be flat."""

Bounds = tuple[int, int, int, int]
"""Left, right, top and bottom, in px of the downscaled image."""


def find_camera_region(edges: InsetFinder, face: Box, panel: Region, content: Region) -> Region:
    """Return the part of ``panel`` that the camera has filmed, without filler or the surroundings of an inset.

    If nothing is found, the result is the whole panel. All boxes and regions are in source px.

    Args:
        edges: Holds the static edges of the shot.
        face: The face whose camera image is wanted.
        panel: The panel that contains the face.
        content: The frame without its bars.
    """
    if edges.vertical_edges is None or edges.horizontal_edges is None or edges.grey is None:
        return panel

    # Convert everything to the downscaled image.
    source_panel, source_content = (np.array([x, x + width, y, y + height]) for x, y, width, height in (panel, content))
    max_bounds = np.repeat(edges.grey.shape[::-1], 2)
    panel_bounds, content_bounds = (
        np.minimum(np.round(source_bounds * edges.scale), max_bounds).astype(int)
        for source_bounds in (source_panel, source_content)
    )
    face_bounds = np.round(np.array([face.x0, face.x1, face.y0, face.y1]) * edges.scale).astype(int)
    columns = edges.find_static_edges(edges.vertical_edges, 1)
    rows = edges.find_static_edges(edges.horizontal_edges, 0).T
    edge_density = (edges.vertical_edges + edges.horizontal_edges) / edges.num_frames

    left, right, top, bottom = content_bounds.tolist()  # Search all content, because the panel may end at a seam.
    left, right = _trim_filler(columns[top:bottom], edge_density[top:bottom], left, right, face_bounds[:2])
    top, bottom = _trim_filler(rows[left:right], edge_density.T[left:right], top, bottom, face_bounds[2:])

    # Look for a static inset, and then for one that moves.
    search_bounds = _clip_bounds((left, right, top, bottom), panel_bounds)
    bounds = _find_inset(columns, rows, edges.grey, search_bounds, face_bounds)
    if bounds == search_bounds and edges.first_frame is not None:
        bounds = _clip_bounds(
            _find_moving_inset(
                (edges.first_frame, edges.grey), edges.wall_lines, tuple(content_bounds.tolist()), face_bounds
            ),
            np.array(search_bounds),
        )
    if bounds == tuple(panel_bounds):
        return panel

    # Trim any bars, and convert back to source px. Sides that have not moved keep their exact coordinates.
    bounds = _trim_black_bars(edges.grey, bounds, face_bounds)
    x0, x1, y0, y1 = (
        np.where(panel_bounds == bounds, source_panel, np.round(np.array(bounds) / edges.scale)).astype(int).tolist()
    )
    return x0, y0, x1 - x0, y1 - y0


def _clip_bounds(bounds: Bounds, limits: np.ndarray) -> Bounds:
    """Return ``bounds`` clipped to the rectangle ``limits``. Both are ordered left, right, top, bottom."""
    left, right, top, bottom = np.clip(bounds, limits[[0, 0, 2, 2]], limits[[1, 1, 3, 3]]).tolist()
    return left, right, top, bottom


def _trim_filler(
    lines: np.ndarray, edge_density: np.ndarray, start: int, stop: int, face_span: np.ndarray
) -> tuple[int, int]:
    """Find two symmetric seams that have only blur outside them, and return the range of columns between them.

    If there are none, the range ``(start, stop)`` is returned unchanged. Pass transposed arrays to search rows.

    Args:
        lines: A 0/1 mask of the static vertical edges.
        edge_density: The mean number of edges per frame at each pixel.
        start: The first column to consider.
        stop: The end of the columns to consider.
        face_span: The left and right side of the face, which must lie between the seams.
    """
    visible_fractions = lines.mean(axis=0)
    column_density = edge_density.mean(axis=0)
    best_support = 0.0
    best_span = (start, stop)
    for depth in range(
        max(2 * _SMEAR_PX, round(_MARGIN * (stop - start))), min(face_span[0] - start, stop - face_span[1]) - _SMEAR_PX
    ):
        first_seam = start + depth
        second_seam = stop - depth
        outside_density = max(
            column_density[start : first_seam - _SMEAR_PX].mean(), column_density[second_seam + _SMEAR_PX : stop].mean()
        )
        support = min(visible_fractions[first_seam], visible_fractions[second_seam])
        if (
            support >= max(best_support, _MIN_SEAM_FRACTION)
            and outside_density
            <= _MAX_FILLER_DETAIL * column_density[first_seam + _SMEAR_PX : second_seam - _SMEAR_PX].mean()
        ):
            best_support = support
            best_span = (first_seam + _SMEAR_PX, second_seam - _SMEAR_PX)
    return best_span


def _find_moving_inset(
    end_frames: Iterable[np.ndarray], wall_lines: list[list[int]], search_bounds: Bounds, face: np.ndarray
) -> Bounds:
    """Return the area that lies inside an inset around ``face`` in both the first and the last grey frame of a shot.

    If either frame has no inset, return ``search_bounds``. ``wall_lines`` lists the columns and the rows to ignore.
    """
    insets = []
    for grey in end_frames:
        columns, rows = (detect_edges(grey, axis) for axis in (1, 0))
        columns[:, wall_lines[0]] = 0
        rows[wall_lines[1]] = 0
        columns = scipy.ndimage.maximum_filter1d(columns, 3, axis=1)
        rows = scipy.ndimage.maximum_filter1d(rows, 3, axis=0)
        insets.append(_find_inset(columns, rows.T, None, search_bounds, face))
        if insets[-1] == search_bounds:
            return search_bounds
    lefts, rights, tops, bottoms = zip(*insets, strict=True)
    return max(lefts) + _SMEAR_PX, min(rights) - _SMEAR_PX, max(tops) + _SMEAR_PX, min(bottoms) - _SMEAR_PX


def _find_inset(
    columns: np.ndarray, rows: np.ndarray, grey: np.ndarray | None, search_bounds: Bounds, face: np.ndarray
) -> Bounds:
    """Return the smallest inset around ``face``, or ``search_bounds`` if there is none.

    An inset has four visible sides. It may also share some sides with the search area, as in a corner, if the
    background beyond its other sides is flat.

    Args:
        columns: A 0/1 mask of the vertical edges, ``[h, w]``.
        rows: A 0/1 mask of the horizontal edges, transposed to ``[w, h]``.
        grey: The image in which the background is checked. With None, only insets with four visible sides are found.
        search_bounds: The area to search.
        face: The face's left, right, top and bottom.
    """
    left, right, top, bottom = search_bounds
    margin_x, margin_y = (max(2 * _SMEAR_PX + 1, round(_MARGIN * length)) for length in (right - left, bottom - top))

    # The candidates for each side are the search area's own edge, and the clearest lines that run past the face.
    lefts = [left, *find_candidate_lines(columns, range(left + margin_x, min(face[0], right)), face[2], face[3])]
    rights = [right, *find_candidate_lines(columns, range(max(face[1], left), right - margin_x), face[2], face[3])]
    tops = [top, *find_candidate_lines(rows, range(top + margin_y, min(face[2], bottom)), face[0], face[1])]
    bottoms = [bottom, *find_candidate_lines(rows, range(max(face[3], top), bottom - margin_y), face[0], face[1])]

    # Cumulative sums give the visible length of any side by one subtraction.
    column_sums, row_sums = (np.cumsum(np.pad(lines, ((1, 0), (0, 0))), axis=0) for lines in (columns, rows))

    insets = [search_bounds]
    for x0, x1, y0, y1 in itertools.product(lefts, rights, tops, bottoms):
        # Only the sides that are not edges of the search area must be visible. An inset needs one in each direction.
        vertical_sides = [x for x in (x0, x1) if x not in (left, right)]
        horizontal_sides = [y for y in (y0, y1) if y not in (top, bottom)]
        if not (vertical_sides and horizontal_sides):
            continue
        visible_fractions = [(column_sums[y1, x] - column_sums[y0, x]) / (y1 - y0) for x in vertical_sides]
        visible_fractions += [(row_sums[x1, y] - row_sums[x0, y]) / (x1 - x0) for y in horizontal_sides]
        is_closed = len(visible_fractions) == 4
        if min(visible_fractions) < (_MIN_CLOSED_SUPPORT if is_closed else _MIN_CORNER_SUPPORT):
            continue
        if is_closed or (
            grey is not None and _has_flat_background(grey, (x0, x1, y0, y1), vertical_sides, horizontal_sides)
        ):
            insets.append(
                (
                    x0 + _SMEAR_PX * (x0 != left),
                    x1 - _SMEAR_PX * (x1 != right),
                    y0 + _SMEAR_PX * (y0 != top),
                    y1 - _SMEAR_PX * (y1 != bottom),
                )
            )
    return min(insets, key=lambda bounds: (bounds[1] - bounds[0]) * (bounds[3] - bounds[2]))


def _trim_black_bars(grey: np.ndarray, bounds: Bounds, face: np.ndarray) -> Bounds:
    """Return ``bounds`` without the black bars that the image may have had before it was placed there.

    A bar that would reach the face is not removed.
    """
    left, right, top, bottom = bounds
    is_black = grey[top:bottom, left:right] <= 4 * _FLAT_LEVELS
    black_lines = [np.asarray(is_black.all(axis=axis)) for axis in (0, 1)]

    # Count the consecutive black lines from each side: the sum of a cumulative product is the number of leading True
    # values.
    bar_widths = [int(np.cumprod(is_black_line[::step]).sum()) for is_black_line in black_lines for step in (1, -1)]
    face_distances = face[0] - left, right - face[1], face[2] - top, bottom - face[3]
    trim_left, trim_right, trim_top, trim_bottom = (
        bar_width + 1 if 0 < bar_width < face_distance else 0
        for bar_width, face_distance in zip(bar_widths, face_distances, strict=True)
    )
    return left + trim_left, right - trim_right, top + trim_top, bottom - trim_bottom


def _has_flat_background(
    grey: np.ndarray, bounds: Bounds, vertical_sides: list[int], horizontal_sides: list[int]
) -> bool:
    """Return whether the image is flat just outside the given sides of ``bounds``.

    If it is not, the sides probably belong to a door, or to a board behind the person. ``vertical_sides`` lists x
    coordinates, and ``horizontal_sides`` lists y coordinates.
    """
    left, right, top, bottom = bounds
    lines = [grey[top:bottom, x + 2 * _SMEAR_PX * (1 if x == right else -1)] for x in vertical_sides]
    lines += [grey[y + 2 * _SMEAR_PX * (1 if y == bottom else -1), left:right] for y in horizontal_sides]
    return all(np.mean(np.abs(line - np.median(line)) <= _FLAT_LEVELS) >= _MIN_FLAT_FRACTION for line in lines)
