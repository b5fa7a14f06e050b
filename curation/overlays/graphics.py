"""Find overlays without letters, such as stickers, logos and figures, by edges that keep their position in the frame.

A shape of such *static* edges is an overlay if the background moves meanwhile, or if the same background appears
without it at another time. Otherwise, a crisp shape that stands alone may be a logo, or a picture on a wall.

The search works on the small grey copies of frames that are about half a second apart (:class:`OverlaySearchFrames`).
Gradients are complex numbers, in grey levels per px.

A detection gets one of three levels of ``probability``. A *sure* one can reject a sample, whereas *likely* and
*possible* ones only move its crop.
"""

from collections.abc import Iterator
from typing import NamedTuple

import cv2
import numpy as np
import scipy

from faceloom.curation.overlays.lettering import box_to_slices
from faceloom.curation.overlays.views import (
    LIKELY_PROBABILITY,
    POSSIBLE_PROBABILITY,
    SURE_PROBABILITY,
    OverlayDetection,
    OverlaySearchFrames,
    compute_gradient,
    correlate,
    scale_box,
)
from faceloom.landmarks.landmarker import Box

_MIN_EDGE_STRENGTH = 6.0
"""The weakest gradient that counts as an edge, in levels per px."""
_CLEAR_EDGE_STRENGTH = 12.0
"""The mean gradient at the edges of a translucent logo, in levels per px."""
_CRISP_EDGE_STRENGTH = 28.0
"""The mean gradient at the edges of an opaque logo, in levels per px."""
_BRIEF_SPAN_FRAMES = 3
"""The number of consecutive frames for which a briefly shown graphic must stay."""
_MAX_DRAWN_CHANGE = 0.06
"""The largest relative change of the gradient at the edges of a computer-drawn graphic."""
_MAX_BRIEF_CHANGE = 0.12
"""The largest relative change of the gradient at an edge that is static for a few frames."""
_MAX_LASTING_CHANGE = 0.3
"""The largest relative change of the gradient at an edge that is static in all frames."""
_MIN_LASTING_FRACTION = 0.7
"""An edge belongs to the lasting core of a shape if it stays for this fraction of the time of its most lasting edges."""
_MIN_LINE_FRACTION = 0.8
"""A vertical edge crosses the whole frame if it is visible along this fraction of the frame's height."""
_MIN_LOST_CHANGE = 0.6
"""An edge has disappeared if its gradient has changed by more than this fraction."""
_MOVED_PX = 1.0
"""The background counts as moving if its median distance from its median position reaches this, in px of the small
frames.
"""
_MIN_EDGE_PIXELS = 80
"""The minimum number of edge pixels in a shape, or in a background whose motion is to be judged."""
_MIN_ROUNDNESS = 0.3
"""How varied the directions of a shape's edges must be. The value is 1 for a circle, and 0 if all edges are parallel,
in which case the shape could move along them unnoticed.
"""
_MIN_STATIC_FRACTION = 0.4
"""The fraction of the edges in an area, such as a shape's box, that must be static for the area to count as static."""
_JOINING_KERNEL = np.ones((7, 7), np.uint8)
"""The dilation kernel that joins nearby edges into one shape."""
_AROUND_PX = 10
"""The width of the margin around a shape that is checked for other edges."""
_MAX_MARGIN_EDGE_FRACTION = 0.04
"""A shape stands alone if at most this fraction of the margin around it has static edges."""
_MAX_LOGO_FRACTION = 0.05
"""The largest area of a shape that stands alone, as a fraction of the frame."""
_SAME_GRAPHIC_IOU = 0.3
"""The IoU from which two detections are the same graphic."""
_MIN_MATCH_CORRELATION = 0.6
"""The correlation from which a shape counts as found again in another frame."""
_MAX_FACE_HEIGHT_CHANGE = 0.08
"""A larger relative change of a face's height indicates a zoom."""


class _EdgeShape(NamedTuple):
    """A connected group of static edges.

    Attributes:
        edges: The mask of its edge pixels, bool ``[h, w]``.
        box: Its bounding box, in px of the small frames.
        strength: The mean magnitude of its gradients.
    """

    edges: np.ndarray
    box: Box
    strength: float


def find_graphics(frames: OverlaySearchFrames, *, separates_scene: bool) -> Iterator[OverlayDetection]:
    """Yield the graphics that are found in a batch of frames. One graphic may be detected many times.

    Args:
        separates_scene: Keep things of the scene that only rest beside a graphic, such as a suit above a ticker, out of
            its box. They are told apart by staying for a shorter time, so the batch must cover some seconds.
    """
    gradients = np.stack([compute_gradient(grey) for grey in frames.small_frames])
    # The border is often a dark line.
    gradients[:, :3] = gradients[:, -3:] = gradients[..., :3] = gradients[..., -3:] = 0
    lasting_detections: list[OverlayDetection] = []
    if len(gradients) > _BRIEF_SPAN_FRAMES:
        whole_span = _StaticEdges(frames, gradients, slice(0, len(gradients)), _MAX_LASTING_CHANGE)
        lasting_detections = [*whole_span.find_floating()]
        yield from (*lasting_detections, *whole_span.find_lone())

    brief_spans = [
        _StaticEdges(frames, gradients, slice(start, start + _BRIEF_SPAN_FRAMES), _MAX_BRIEF_CHANGE)
        for start in range(len(gradients) - _BRIEF_SPAN_FRAMES + 1)
    ]
    durations = np.sum([span.is_static for span in brief_spans], axis=0) if separates_scene else None
    for brief_span in brief_spans:
        for detection in (*brief_span.find_floating(durations), *brief_span.find_passing(durations)):
            # Prefer the lasting detection. A brief one is less exact, because a collar that rests for a second becomes
            # part of it.
            if not any(
                lasting.probability >= detection.probability and lasting.box.iou(detection.box) >= _SAME_GRAPHIC_IOU
                for lasting in lasting_detections
            ):
                yield detection


class _StaticEdges:
    """The edges that stay the same during a range of frames, with three tests for graphics among them.

    Args:
        frames: All frames of the batch.
        gradients: Their gradients, ``[N, h, w]``.
        frame_range: The frames in which the edges must stay.
        tolerance: The mean relative change of the gradient below which an edge is static.
    """

    def __init__(
        self, frames: OverlaySearchFrames, gradients: np.ndarray, frame_range: slice, tolerance: float
    ) -> None:
        self._frames = frames
        self._gradients = gradients
        self._frame_range = frame_range
        self._mean_gradient = gradients[frame_range].sum(axis=0) * np.float32(
            1 / (frame_range.stop - frame_range.start)
        )
        self._strength = np.abs(self._mean_gradient)
        self._first_strength = np.abs(gradients[frame_range.start])

        # This is each pixel's mean deviation from its mean gradient, relative to the strength of that gradient.
        self._change = np.abs(gradients[frame_range] - self._mean_gradient).mean(axis=0) / np.maximum(
            self._strength, _MIN_EDGE_STRENGTH
        )
        self.is_static = (self._strength >= _MIN_EDGE_STRENGTH) & (self._change < tolerance)
        """The mask of the static edges, ``[h, w]``."""
        # Single pixels of a moving edge are static by chance, so require enough of the edges around them to be static
        # too.
        static_density, edge_density = (
            cv2.blur(mask.astype(np.float32), _JOINING_KERNEL.shape)
            for mask in (self.is_static, self._first_strength >= _MIN_EDGE_STRENGTH)
        )
        self.is_static &= static_density >= _MIN_STATIC_FRACTION * edge_density
        self._is_room = ~frames.near_people[frame_range.start]

    def find_floating(self, durations: np.ndarray | None = None) -> Iterator[OverlayDetection]:
        """Yield the shapes that stay in place while the background moves.

        Args:
            durations: For each pixel, the number of the batch's brief ranges in which it has a static edge. If given,
                things that only rest beside a graphic are separated from it.
        """
        # These are the background's offsets ``(x, y)`` from its position in the batch's first frame.
        background_shifts = self._frames.background_shift[self._frame_range]
        if np.median(np.linalg.norm(background_shifts - np.median(background_shifts, axis=0), axis=1)) < _MOVED_PX:
            return
        for shape in self._find_shapes(self.is_static, durations):
            # Moving shadows on a bare wall also look like camera motion, so check that the room's other edges really
            # move.
            is_other_edge_static = self.is_static[
                (self._first_strength >= _MIN_EDGE_STRENGTH) & self._is_room & ~shape.edges
            ]
            is_room_moving = (
                len(is_other_edge_static) >= _MIN_EDGE_PIXELS and is_other_edge_static.mean() < _MIN_STATIC_FRACTION
            )
            if is_room_moving or shape.strength >= _CRISP_EDGE_STRENGTH:
                yield self._make_detection(
                    shape,
                    SURE_PROBABILITY
                    if is_room_moving and shape.strength >= _CRISP_EDGE_STRENGTH
                    else LIKELY_PROBABILITY,
                )

    def find_passing(self, durations: np.ndarray | None) -> Iterator[OverlayDetection]:
        """Yield the shapes that are absent from the batch's first or last frame, although nobody hides them there.

        ``durations`` is as for :meth:`find_floating`.
        """
        frames = self._frames
        start = self._frame_range.start
        for other_index in sorted({0, len(frames.small_frames) - 1} - {start, self._frame_range.stop - 1}):
            # Ignore the edges of the room that a person covers in the other frame.
            is_visible = self.is_static & ~(self._is_room & frames.near_people[other_index])
            is_lost = np.abs(self._gradients[other_index] - self._mean_gradient) > _MIN_LOST_CHANGE * self._strength
            for shape in self._find_shapes(is_visible & is_lost, durations):
                if self._change[shape.edges].mean() > _MAX_DRAWN_CHANGE:
                    continue

                # Skip a shape that has only moved a little.
                shape_slices, nearby_slices = (
                    box_to_slices(shape.box, 1, is_lost.shape, margin) for margin in (0, 3 * _AROUND_PX)
                )
                if (
                    correlate(
                        frames.small_frames[other_index][nearby_slices], frames.small_frames[start][shape_slices]
                    ).max()
                    >= _MIN_MATCH_CORRELATION
                ):
                    continue

                # Check that the rest of the room is unchanged. If it has too few edges to tell, compare the faces'
                # sizes.
                is_other_edge_lost = is_lost[is_visible & self._is_room & ~shape.edges]
                face_height, other_face_height = (
                    max((face.height for face in frames.faces[index]), default=0) for index in (start, other_index)
                )
                is_same_room = (
                    is_other_edge_lost.mean() < _MIN_STATIC_FRACTION
                    if len(is_other_edge_lost) >= _MIN_EDGE_PIXELS
                    else abs(face_height - other_face_height) < _MAX_FACE_HEIGHT_CHANGE * face_height
                )
                if is_same_room and self._is_room[shape.edges].mean() >= 0.5:
                    yield self._make_detection(shape, SURE_PROBABILITY)
                elif shape.strength >= _CRISP_EDGE_STRENGTH:  # It is not certain, because it may be a hand at rest.
                    yield self._make_detection(shape, LIKELY_PROBABILITY)

    def find_lone(self) -> Iterator[OverlayDetection]:
        """Yield the small static shapes that are much crisper than the static edges around them."""
        for min_strength in (_MIN_EDGE_STRENGTH, _CLEAR_EDGE_STRENGTH, _CRISP_EDGE_STRENGTH):
            edges = self.is_static & (self._strength >= min_strength)
            for shape in self._split_into_shapes(edges, min_strength):
                box_edges, padded_edges = (
                    edges[box_to_slices(shape.box, 1, edges.shape, margin)] for margin in (0, _AROUND_PX)
                )
                is_alone = padded_edges.sum() - box_edges.sum() <= _MAX_MARGIN_EDGE_FRACTION * (
                    padded_edges.size - box_edges.size
                )

                # A drawn shape is clearly stronger than the present threshold, and hardly changes at all.
                is_drawn = (
                    shape.strength >= 1.5 * min_strength and np.median(self._change[shape.edges]) <= _MAX_DRAWN_CHANGE
                )
                if is_alone and is_drawn and box_edges.size <= _MAX_LOGO_FRACTION * edges.size:
                    yield self._make_detection(shape, POSSIBLE_PROBABILITY)

    def _find_shapes(self, edges: np.ndarray, durations: np.ndarray | None) -> Iterator[_EdgeShape]:
        """Yield the shapes in the mask ``edges[h, w]``, separated from the scene if the edges' durations are given."""
        for shape in self._split_into_shapes(edges):
            yield from [shape] if durations is None else self._separate_scene(shape, durations)

    def _separate_scene(self, shape: _EdgeShape, durations: np.ndarray) -> Iterator[_EdgeShape]:
        """Split a shape into a graphic and the things of the scene that rest beside it, such as a suit above a ticker.

        Such things stay for a shorter time than the graphic, and are not both crisp and exactly still. Once they are
        shapes of their own, the graphic's crisp edges no longer make them sure.
        """
        longest_duration = np.sort(durations[shape.edges])[-_MIN_EDGE_PIXELS]
        is_lasting = shape.edges & (durations >= _MIN_LASTING_FRACTION * longest_duration)
        # The faint outer pixels of a lasting edge come and go.
        is_brief = shape.edges & (cv2.dilate(is_lasting.view(np.uint8), np.ones((3, 3), np.uint8)) == 0)

        _, labels = cv2.connectedComponents(cv2.dilate(is_brief.view(np.uint8), _JOINING_KERNEL))
        num_pixels, total_strength, total_change = (
            np.bincount(labels[is_brief], weights, minlength=labels.max() + 1)
            for weights in (None, self._strength[is_brief], self._change[is_brief])
        )
        is_drawn = (total_strength >= _CRISP_EDGE_STRENGTH * num_pixels) & (
            total_change <= _MAX_DRAWN_CHANGE * num_pixels
        )

        # A line from the top of the frame to its bottom, such as the edge of a black bar, is no part of a graphic either.
        is_line = (
            np.max([(sign * self._mean_gradient.real >= _MIN_EDGE_STRENGTH).mean(axis=0) for sign in (1, -1)], axis=0)
            >= _MIN_LINE_FRACTION
        )
        is_scene = (is_brief & ~is_drawn[labels]) | (shape.edges & scipy.ndimage.binary_dilation(is_line, iterations=2))
        if np.count_nonzero(is_scene) < _MIN_EDGE_PIXELS:
            yield shape
        else:
            yield from self._split_into_shapes(shape.edges & ~is_scene)
            yield from self._split_into_shapes(is_scene)

    def _split_into_shapes(self, edges: np.ndarray, min_strength: float = _MIN_EDGE_STRENGTH) -> Iterator[_EdgeShape]:
        """Group the mask ``edges[h, w]`` into shapes, and yield those that may be graphics.

        Such a shape has enough clear edges in varied directions, and does not contain the centre of a face. Its edges
        also make up a large enough part of all edges in its box that reach ``min_strength``.
        """
        if np.count_nonzero(edges) < _MIN_EDGE_PIXELS:
            return
        faces = [scale_box(face, self._frames.scale) for face in self._frames.faces[self._frame_range.start]]
        _, labels = cv2.connectedComponents(cv2.dilate(edges.view(np.uint8), _JOINING_KERNEL))
        for label in np.flatnonzero(np.bincount(labels[edges]) >= _MIN_EDGE_PIXELS).tolist():
            shape_edges = edges & (labels == label)
            x, y, width, height = cv2.boundingRect(shape_edges.view(np.uint8))
            box = Box(x, y, x + width, y + height)
            gradients = self._mean_gradient[shape_edges]
            strengths = np.abs(gradients)

            # Squaring a complex gradient doubles its angle, so opposite gradients add up and perpendicular ones cancel.
            # The sum of the squares is therefore small if the edges have varied directions.
            if (
                strengths.mean() >= _CLEAR_EDGE_STRENGTH
                and len(gradients)
                >= _MIN_STATIC_FRACTION * (self._first_strength[y : y + height, x : x + width] >= min_strength).sum()
                and abs((gradients**2).sum()) <= (1 - _MIN_ROUNDNESS) * (strengths**2).sum()
                and not any(box.holds(face.centre) for face in faces)
            ):
                yield _EdgeShape(shape_edges, box, float(strengths.mean()))

    def _make_detection(self, shape: _EdgeShape, probability: float) -> OverlayDetection:
        """Create the detection of ``shape`` for this range of frames, with its box scaled to the full-size frames."""
        return OverlayDetection(
            scale_box(shape.box, 1 / self._frames.scale),
            self._frame_range.start,
            self._frame_range.stop - 1,
            probability,
        )
