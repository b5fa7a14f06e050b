"""Find a person's *panel*, their rectangle in a split screen or a video call.

Panels are separated by *seams*: straight edges that stay in place over a shot, which :class:`InsetFinder` collects in
downscaled frames. In this module, axis 0 is x (vertical seams) and axis 1 is y (horizontal seams).

The finder has seen ``num_frames`` frames, downscaled by ``scale``. For each pixel, ``vertical_edges`` and
``horizontal_edges`` count the frames with such an edge there. ``grey`` is the last frame in grey. These arrays are None
if it has seen no frame.
"""

from collections.abc import Callable, Sequence

import numpy as np

from faceloom.curation.overlays.insets import MIN_EDGE_FRAME_FRACTION, InsetFinder
from faceloom.landmarks.landmarker import Box, Region

MIN_LIKELY_SUPPORT = 0.45
"""The fraction of a line that must be visible for it to be a seam where one is likely, such as between two faces."""
MIN_SUPPORT = 0.85
"""The fraction of a line that must be visible elsewhere. It is high so that a door frame or a shelf does not split the
image.
"""
_MAX_NEAR_DISTANCE = 12
"""Between faces that are more than this many face sizes apart, as on a stage, a seam is likely only in the middle half."""
MAX_GUTTER_FRACTION = 0.03
"""The widest border between two panels, as a fraction of the frame's width. Its near edge may be faint."""
_MAX_GUTTER_STD = 1.5
"""The largest standard deviation along a row or column of a border, in grey levels."""
_SMEAR_PX = 2
"""The number of rows or columns of the downscaled image over which a seam is smeared."""


def find_panel(
    edges: InsetFinder,
    face: Box,
    other_faces: Sequence[Box],
    content: Region,
    select_edges: Callable[[Region], InsetFinder] | None = None,
) -> Region:
    """Return the part of ``content`` around ``face`` that no seam crosses.

    The region is split along the clearest seam, and the part with the face is split again, until no seam is left. All boxes
    and regions are in source px.

    Args:
        edges: Holds the static edges of the shot.
        face: The face whose panel is wanted.
        other_faces: The other faces. A seam is likely between them and this face.
        content: The frame without its bars.
        select_edges: Returns the edges that may be seams within a region. It is called again after each split. By
            default, all edges may be.
    """
    if edges.vertical_edges is None or edges.horizontal_edges is None or edges.grey is None:
        return content
    scale = edges.scale
    face_bounds = np.array([[face.x0, face.x1], [face.y0, face.y1]]) * scale
    other_centres = np.array([box.centre for box in other_faces]).reshape(-1, 2) * scale
    source_bounds = np.array([[content[0], content[0] + content[2]], [content[1], content[1] + content[3]]])
    initial_bounds = np.round(source_bounds * scale).astype(int)
    bounds = initial_bounds.copy()
    first_splits = np.full((2, 2), np.nan)

    def get_region() -> Region:
        """Return the present bounds in source px. Sides that have not moved keep their exact coordinates."""
        (x0, x1), (y0, y1) = (
            np.where(bounds == initial_bounds, source_bounds, np.round(bounds / scale)).astype(int).tolist()
        )
        return x0, y0, x1 - x0, y1 - y0

    while seam := _find_clearest_seam(
        _mask_lines(select_edges(get_region()) if select_edges else edges),
        bounds,
        first_splits,
        face_bounds,
        other_centres,
    ):
        axis, position = seam

        # Side 0 is the panel's left or top, and side 1 its right or bottom. Only the first split on each side is
        # remembered.
        side = int(position > face_bounds[axis].mean())
        first_splits[axis, side] = np.nan_to_num(first_splits[axis, side], nan=position)
        # Beside a dark panel, only the far edge of a black border is visible. Also remove the flat lines on the face's
        # side of the seam.
        grey_lines = (edges.grey.T if axis == 0 else edges.grey)[:, slice(*bounds[1 - axis])]
        inner_lines = grey_lines[position - _SMEAR_PX - 1 :: -1] if side else grey_lines[position + _SMEAR_PX - 1 :]
        border_width = int(
            np.cumprod(
                inner_lines[: int(MAX_GUTTER_FRACTION * edges.grey.shape[1])].std(axis=1) < _MAX_GUTTER_STD
            ).sum()
        )

        # Never split within the face.
        border_width = min(border_width, int(np.abs(face_bounds[axis] - position).min()) - _SMEAR_PX - 1)
        bounds[axis, side] = position - _SMEAR_PX - 1 - border_width if side else position + _SMEAR_PX + border_width

    return get_region()


def _mask_lines(edges: InsetFinder) -> list[np.ndarray]:
    """Return one mask for columns and one for rows. Row i of a mask says where along line i a static edge is visible."""
    assert edges.vertical_edges is not None
    assert edges.horizontal_edges is not None
    lines = [
        edge_counts >= MIN_EDGE_FRAME_FRACTION * edges.num_frames
        for edge_counts in (edges.vertical_edges.T, edges.horizontal_edges)
    ]
    return [is_visible | np.roll(is_visible, 1, axis=0) for is_visible in lines]


def _find_clearest_seam(
    lines: list[np.ndarray],
    bounds: np.ndarray,
    first_splits: np.ndarray,
    face_bounds: np.ndarray,
    other_centres: np.ndarray,
) -> tuple[int, int] | None:
    """Return the axis and position of the most visible seam that misses the face, or None if there is none.

    Args:
        lines: For each axis, a mask whose row i says where line i has a static edge.
        bounds: The area to search, ``[2, 2]``: the start and stop on each axis.
        first_splits: The position of the first seam that was found on each side, ``[2, 2]``, or NaN.
        face_bounds: The face's start and stop on each axis, ``[2, 2]``.
        other_centres: The centres of the other faces, ``[K, 2]``.
    """
    inside_centres = other_centres[((bounds[:, 0] < other_centres) & (other_centres < bounds[:, 1])).all(axis=1)]
    max_gutter_px = MAX_GUTTER_FRACTION * len(lines[0])
    best_seams = []
    for axis in (0, 1):
        positions = np.arange(bounds[axis, 0] + _SMEAR_PX, min(bounds[axis, 1] - _SMEAR_PX, len(lines[axis])))
        positions = positions[
            (positions < face_bounds[axis, 0] - _SMEAR_PX) | (positions > face_bounds[axis, 1] + _SMEAR_PX + 1)
        ]
        if not len(positions):
            continue

        # A line's support is the fraction of its length, within the bounds, along which it is visible.
        support = lines[axis][positions, slice(*bounds[1 - axis])].mean(axis=1)

        # A seam is likely between the face and another face, and next to an earlier split, where it may be the other edge
        # of a border.
        line_offsets = positions[:, None] - face_bounds[axis].mean()
        face_offsets = inside_centres[:, axis] - face_bounds[axis].mean()
        tolerances = np.where(
            np.abs(face_offsets) > _MAX_NEAR_DISTANCE * np.ptp(face_bounds[axis]), 0.25, 0.5
        ) * np.abs(face_offsets)
        is_likely = (np.abs(line_offsets - face_offsets / 2) < tolerances).any(axis=1)
        for boundary in first_splits[axis]:
            is_likely |= np.abs(positions - boundary) <= max_gutter_px
        support[support < np.where(is_likely, MIN_LIKELY_SUPPORT, MIN_SUPPORT)] = 0
        best_seams.append((float(support.max()), axis, int(positions[support.argmax()])))
    best_support, axis, position = max(best_seams, default=(0.0, 0, 0))
    return (axis, position) if best_support else None
