"""Distinguish the lines of a patterned wall, such as stripes, boards, blinds or shelves, from the seams of a split screen.

Both are straight edges that stay in place, which :class:`InsetFinder` collects in downscaled frames. But a wall repeats
its lines, and continues behind each of them. A line's *profile* is its typical colour at each of a few pixels across
it, and its *twins* are the parallel lines with about the same profile. A seam rarely has twins, because it has another
image on one side, or a border of its own.

Axis 0 is x (vertical lines), and axis 1 is y (horizontal lines). Positions are in px of the downscaled image.
"""

import copy
from collections.abc import Sequence
from functools import cache, partial

import numpy as np
import scipy

from faceloom.curation.frames.regions import is_inside
from faceloom.curation.overlays.crossings import find_crossed_lines
from faceloom.curation.overlays.insets import MIN_EDGE_FRAME_FRACTION, InsetFinder
from faceloom.curation.overlays.panels import MAX_GUTTER_FRACTION, MIN_LIKELY_SUPPORT, MIN_SUPPORT, find_panel
from faceloom.landmarks.landmarker import Box, Region

_MIN_LINE_SUPPORT = 0.25
"""The fraction of a line that must be visible for it to be compared. It is low because a person hides much of a wall."""
_RUN_PX = 15
"""The length of the runs in which a line must be nearly unbroken. It is more than the width of most letters."""
_MIN_RUN_SUPPORT = 0.75
"""The fraction of such a run that must be visible."""
_LINE_WIDTH_PX = 3
"""Edges that are at most this far apart belong to one line."""
_PROFILE_RADIUS_PX = 5
"""How far a profile reaches on either side of its line."""
_PROFILE_BLUR_PX = 0.8
"""The standard deviation of the blur that makes a profile independent of where its line falls between two pixels."""
_BRIGHTNESS_WEIGHT = 0.25
"""How much a difference in overall brightness counts. It counts little because the light changes along a wall."""
_MAX_MISMATCH = 0.6
"""The largest difference between the profiles of twins, as a fraction of their contrast. Boards differ in tone."""
_MAX_MIDWAY_MISMATCH = 0.3
"""Replaces :data:`_MAX_MISMATCH` about midway between two faces, if no seam stands out there.

It is lower because two panels may show similar walls, so that their seam resembles the walls' lines.
"""
_MIDWAY_FRACTION = 0.1
"""How far from the middle between two faces that limit applies, as a fraction of their distance."""
_MIN_COVERED_FRACTION = 0.6
"""A twin is *long* if it runs beside this fraction of the line."""
_MIN_LONG_TWINS = 3
"""The number of long twins that a pattern needs. A line is its own twin."""
_MIN_TWINS = 4
"""The number of twins that make a pattern even if none is seen to pass behind the person."""
_MAX_SEAMS = 4
"""The largest number of vertical seams that a layout around a lone face has."""
_MAX_POSITION_ERROR_PX = 2
"""Positions and spacings that differ by less than this are equal."""
_MAX_DENSE_SPACING = 1.5
"""Lines that repeat within this many face sizes are too close together to have panels between them."""
_MAX_END_SPACINGS = 1.5
"""A pattern fills its image if its last line is at most this many spacings from the image's end."""


def find_panel_before_wall(
    edges: InsetFinder, face: Box, other_faces: Sequence[Box], content: Region, face_boxes: Sequence[Sequence[Box]] = ()
) -> tuple[Region, InsetFinder]:
    """Find the panel around ``face`` like :func:`find_panel`, but never split along the lines of a wall.

    These are the lines of a pattern, and those that pass behind a person.

    Args:
        face_boxes: All faces of each frame that ``edges`` has seen, in source px.

    Returns:
        The panel, and a copy of ``edges`` without the lines of the wall that the panel shows.
    """
    # A pattern in another panel, such as a table on a slide, may be in line with a seam of this one and hide it. So the
    # lines are judged anew after each split.
    erase = cache(partial(_erase_wall_lines, edges, face, other_faces, face_boxes))
    panel = find_panel(edges, face, other_faces, content, erase)
    return panel, erase(panel)


def _erase_wall_lines(
    edges: InsetFinder, face: Box, other_faces: Sequence[Box], face_boxes: Sequence[Sequence[Box]], region: Region
) -> InsetFinder:
    """Return a copy of ``edges`` without the lines that belong to a patterned wall, or pass behind a person.

    Args:
        edges: Holds the static edges of the shot.
        face: The face whose panel is wanted, in source px.
        other_faces: The other faces, in source px.
        face_boxes: All faces of each frame, in source px.
        region: The part of the frame to search, in source px.
    """
    if edges.vertical_edges is None or edges.horizontal_edges is None or edges.colour is None:
        return edges
    x, y, width, height = (round(value * edges.scale) for value in region)
    inside = np.s_[y : y + height, x : x + width]
    face_bounds = np.array([[face.x0, face.x1], [face.y0, face.y1]]) * edges.scale - [[x], [y]]
    faces_inside = [box for box in other_faces if is_inside(box, region)]
    other_centres = np.reshape([box.centre for box in faces_inside], (-1, 2)) * edges.scale - [x, y]
    max_gutter_px = MAX_GUTTER_FRACTION * edges.colour.shape[1]

    erased = copy.copy(edges)
    erased.vertical_edges = edges.vertical_edges.copy()
    erased.horizontal_edges = edges.horizontal_edges.copy()
    erased.wall_lines = [[], []]
    for axis in (0, 1):
        # In these views, row i is line i.
        edge_counts = erased.horizontal_edges[inside] if axis else erased.vertical_edges[inside].T
        image = edges.colour[inside] if axis else edges.colour[inside].swapaxes(0, 1)
        lines = _ParallelLines(
            edge_counts >= MIN_EDGE_FRAME_FRACTION * edges.num_frames,
            image,
            axis,
            face_bounds,
            other_centres[:, axis],
            max_gutter_px,
        )
        crossed_positions = find_crossed_lines(edges, [face, *faces_inside], face_boxes, region, axis)
        positions = np.union1d(lines.find_wall_positions(), crossed_positions)
        edge_counts[positions] = 0
        erased.wall_lines[axis] = (positions + (x, y)[axis]).tolist()
    return erased


class _ParallelLines:
    """The K lines of one direction in an image, and their relations to each other and to the faces.

    Args:
        is_edge: A mask whose row i says where position i has a static edge, ``[N, L]``.
        image: The image in the same orientation, uint8 RGB ``[N, L, 3]``.
        axis: The axis along which positions are counted.
        face_bounds: The face's start and stop on each axis, ``[2, 2]``.
        other_centres: The positions of the other faces.
        max_gutter_px: The width of the widest border between two panels.
    """

    def __init__(
        self,
        is_edge: np.ndarray,
        image: np.ndarray,
        axis: int,
        face_bounds: np.ndarray,
        other_centres: np.ndarray,
        max_gutter_px: float,
    ) -> None:
        # A line that is not quite straight wanders between neighbouring rows. Rows of text are too broken to count.
        is_near_edge = scipy.ndimage.maximum_filter1d(is_edge, 3, axis=0)
        is_near_edge &= scipy.ndimage.uniform_filter1d(is_near_edge.astype(np.float32), _RUN_PX) >= _MIN_RUN_SUPPORT
        positions = np.flatnonzero((is_near_edge.mean(axis=1) >= _MIN_LINE_SUPPORT) & is_edge.any(axis=1))
        is_visible = is_near_edge[positions]
        self._axis = axis
        self._max_gutter_px = max_gutter_px
        self._positions = positions
        self._is_edge = is_edge
        self._face_size = np.ptp(face_bounds[axis])
        self._is_behind_person = _is_behind_person(positions, is_visible, axis, face_bounds)
        # Mark the lines that run in front of the person's body, as the edge of a ticker does. Only horizontal lines use
        # this. A line within half a face height of the chin is never marked, because a thin neck may hide too little of
        # a wall's line.
        self._is_before_person = (positions > face_bounds[axis, 1] + self._face_size / 2) & ~self._is_behind_person

        # Measure distances away from the face. Entry (i, j) says how far line j lies beyond line i.
        face_centre = face_bounds[axis].mean()
        directions = np.where(positions > face_centre, 1, -1)
        self._distances = directions[:, None] * (positions - positions[:, None])
        self._end_distances = np.where(directions > 0, len(is_edge) - positions, positions)
        self._is_between_faces: np.ndarray = np.asarray(
            (directions[:, None] * (other_centres - positions[:, None]) > 0).any(axis=1)
        )
        self._is_midway = (
            np.abs(positions[:, None] - (face_centre + other_centres) / 2)
            < _MIDWAY_FRACTION * np.abs(other_centres - face_centre)
        ).any(axis=1)

        # Entry (i, j) says whether line j runs beside most of line i. The person would hide most horizontal lines, so
        # their columns do not count.
        is_open = np.abs(np.arange(is_edge.shape[1]) - face_bounds[0].mean()) > np.ptp(face_bounds[0]) if axis else True
        open_parts = (is_visible & is_open).astype(np.float32)
        self._covers = open_parts @ open_parts.T >= _MIN_COVERED_FRACTION * open_parts.sum(axis=1, keepdims=True)

        self._mismatches = _measure_mismatches(positions, is_visible, image)

    def find_wall_positions(self) -> np.ndarray:
        """Return the positions of the lines that are part of a pattern, and beyond which the wall continues."""
        is_twin = self._mismatches <= _MAX_MISMATCH
        is_repeated = self._find_repeated(is_twin)
        # If no seam stands out between two faces, it may still be there and resemble the wall's lines.
        if self._is_midway.any() and not (self._is_midway & self._find_seams(without=is_repeated)).any():
            is_twin[self._is_midway] = self._mismatches[self._is_midway] <= _MAX_MIDWAY_MISMATCH
            is_repeated = self._find_repeated(is_twin)
        is_irregular = self._find_irregular_stripes(is_repeated)
        is_pattern = is_repeated | is_irregular
        pattern_positions = _merge_positions(self._positions[is_pattern], 2 * _LINE_WIDTH_PX)
        if len(pattern_positions) < 2:
            return self._positions[:0]
        max_end_distance = _MAX_END_SPACINGS * np.quantile(np.diff(pattern_positions), 0.75)
        # ``is_seam`` marks the lines that are visible enough to be seams once the repeated lines are erased, and
        # ``is_long`` those that are so before anything is erased.
        is_seam = self._find_seams(without=is_repeated)
        is_long = self._find_seams(without=np.zeros_like(is_repeated))

        # A slide's edge may look like one more stripe. So the pattern must also occur beyond a line, unless the image
        # or the panel ends there.
        is_wall = is_pattern.copy()
        for index in np.flatnonzero(is_pattern):
            distances = self._distances[index]
            is_beyond = (distances > _LINE_WIDTH_PX) & self._covers[index]
            continues = is_twin[np.ix_(is_repeated & (distances <= 0), is_repeated & is_beyond)].any() or (
                is_irregular[index] and (distances[is_long & is_beyond] <= _MAX_DENSE_SPACING * self._face_size).any()
            )
            end_distance = distances[is_seam & ~is_irregular & (distances > 0)].min(initial=self._end_distances[index])
            is_wall[index] = continues or end_distance <= max_end_distance
        is_wall &= ~self._find_central_break(pattern_positions, self._positions[is_seam])
        return np.asarray(self._positions[is_wall])

    def _find_repeated(self, is_twin: np.ndarray) -> np.ndarray:
        """Return which lines form a pattern with their twins, given the mask ``[K, K]`` of each line's twins."""
        return np.array([self._repeats(index, twins) for index, twins in enumerate(is_twin)], bool)

    def _repeats(self, index: int, is_twin: np.ndarray) -> bool:
        """Return whether a line and its twins are a pattern, as opposed to the borders of panels or banners."""
        passes_behind_person = bool((is_twin & self._is_behind_person).any())
        # A wall's horizontal lines pass behind the person. Those of a ticker or a slide do not.
        if self._axis == 1 and (self._is_before_person[index] or not passes_behind_person):
            return False
        if len(_merge_positions(self._positions[is_twin & self._covers[index]], self._max_gutter_px)) < _MIN_LONG_TWINS:
            return False

        positions = _merge_positions(self._positions[is_twin], self._max_gutter_px)
        if not self._is_between_faces[index]:
            return passes_behind_person or len(positions) >= _MIN_TWINS
        # The borders of a video call's panels are twins too, and dark clothes may seem to hide them.
        return len(positions) >= _MIN_TWINS and bool(
            np.median(np.diff(positions)) <= _MAX_DENSE_SPACING * self._face_size
        )

    def _find_seams(self, without: np.ndarray) -> np.ndarray:
        """Return which lines are visible enough to be seams, once the lines of the mask ``without`` are erased."""
        is_edge = self._is_edge.copy()
        is_edge[self._positions[without]] = False
        support = (is_edge | np.roll(is_edge, 1, axis=0))[self._positions].mean(axis=1)
        return np.asarray(support >= np.where(self._is_between_faces, MIN_LIKELY_SUPPORT, MIN_SUPPORT))

    def _find_irregular_stripes(self, is_repeated: np.ndarray) -> np.ndarray:
        """Return which lines are among too many vertical seams beside a lone face, as with boards of many colours."""
        is_candidate = ~self._is_between_faces
        seams = self._positions[is_candidate & self._find_seams(without=is_repeated)]
        has_many_seams = self._axis == 0 and len(_merge_positions(seams, self._max_gutter_px)) > _MAX_SEAMS
        return np.asarray(is_candidate & has_many_seams)

    def _find_central_break(self, pattern_positions: list[int], seam_positions: np.ndarray) -> np.ndarray:
        """Return which lines between two faces must not be erased, because a seam may hide in the image's very middle.

        Two cameras may film the same wall. Their seam then looks like one of its lines, or only breaks their rhythm.
        If there is a visible seam in the middle, no line needs this protection, and the result is all False.
        """
        middle = len(self._is_edge) / 2
        if (np.abs(seam_positions - middle) <= self._max_gutter_px).any():
            return np.zeros(len(self._positions), bool)
        is_suspect = np.abs(self._positions - middle) < _MAX_POSITION_ERROR_PX
        after = int(np.searchsorted(pattern_positions, middle))
        if 0 < after < len(pattern_positions):
            gaps = np.diff(pattern_positions)
            nearby_gaps = np.r_[gaps[: after - 1][-2:], gaps[after:][:2]]
            if np.count_nonzero(np.abs(nearby_gaps - gaps[after - 1]) < _MAX_POSITION_ERROR_PX) < 2:
                start, stop = pattern_positions[after - 1 : after + 1]
                is_suspect |= (start <= self._positions) & (self._positions <= stop + _LINE_WIDTH_PX)
        return np.asarray(is_suspect & self._is_between_faces)


def _merge_positions(positions: np.ndarray, max_distance_px: float) -> list[int]:
    """Thin out ascending positions, so that the two edges of a border, or one smeared edge, count only once."""
    merged: list[int] = []
    for position in positions.tolist():
        if not merged or position - merged[-1] > max_distance_px:
            merged.append(position)
    return merged


def _is_behind_person(positions: np.ndarray, is_visible: np.ndarray, axis: int, face_bounds: np.ndarray) -> np.ndarray:
    """Return for each line whether it meets the person's head or body, and is mostly hidden there.

    Args:
        positions: The positions of the lines, ``[K]``.
        is_visible: Where along each line it is visible, ``[K, L]``.
        axis: The axis along which positions are counted.
        face_bounds: The face's start and stop on each axis, ``[2, 2]``.
    """
    (left, right), (top, bottom) = face_bounds.clip(0).astype(int).tolist()
    meets_person = positions > top if axis else np.abs(positions - (left + right) / 2) < right - left
    is_visible_at_person = is_visible[:, left:right] if axis else is_visible[:, bottom:]
    return np.asarray(meets_person & (2 * is_visible_at_person.sum(axis=1) < is_visible_at_person.shape[1]))


def _measure_mismatches(positions: np.ndarray, is_visible: np.ndarray, image: np.ndarray) -> np.ndarray:
    """Return how much the profiles of each pair of lines differ, as a fraction of their contrast, ``[K, K]``.

    A profile may be mirrored, because the two edges of a stripe are.

    Args:
        positions: The rows of the image that are lines, ``[K]``.
        is_visible: Where along each line it is visible, ``[K, L]``.
        image: The image, uint8 RGB ``[N, L, 3]``.
    """
    # The profiles have a spare pixel at each end, so that they can be shifted against each other.
    offsets = np.arange(-_PROFILE_RADIUS_PX - 1, _PROFILE_RADIUS_PX + 1)
    profiles = np.zeros((len(positions), len(offsets), 3))
    for index, position in enumerate(positions):
        profiles[index] = np.median(image.take(position + offsets, 0, mode="clip")[:, is_visible[index]], axis=1)
    profiles = scipy.ndimage.gaussian_filter1d(profiles, _PROFILE_BLUR_PX, axis=1, mode="nearest")

    def flatten(windows: np.ndarray) -> np.ndarray:
        """Return each of ``windows[K, P, 3]`` as a vector, with most of its overall brightness removed."""
        vectors = windows.reshape(-1, 3 * windows.shape[1])
        return np.asarray(vectors - (1 - _BRIGHTNESS_WEIGHT) * vectors.mean(axis=1, keepdims=True))

    centred = profiles[:, 1:-1]
    distances = np.min(
        [
            scipy.spatial.distance.cdist(flatten(centred), flatten(shifted[:, ::step]))
            for shifted in (profiles[:, :-2], centred, profiles[:, 2:])
            for step in (1, -1)
        ],
        axis=0,
    )
    contrasts = np.linalg.norm(centred - centred.mean(axis=1, keepdims=True), axis=(1, 2)).clip(1)
    return np.asarray(distances / np.maximum.outer(contrasts, contrasts))
