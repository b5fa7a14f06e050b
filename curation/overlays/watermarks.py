"""Find translucent lettering across a face, which is too faint to be detected in single frames.

A watermark stands still while the face moves. An image that is reconstructed from only the *steady* edges, those that
stay the same over several frames, therefore shows the watermark and little of the face (Dekel et al., "On the
Effectiveness of Visible Watermarks", 2017). The text detector is run on that image.

The sampled frames of a shot, about two per second, are split into groups. In each group, a fixed *crop* is placed
around each large face, and gives one image of steady edges.
"""

from collections.abc import Iterator, Sequence
from dataclasses import astuple, dataclass, field
from itertools import pairwise

import cv2
import numpy as np

from faceloom.curation.frames.timed_boxes import TimedBox
from faceloom.curation.overlays.laid_text import bound_line
from faceloom.curation.overlays.text_networks import Line, LineFinder
from faceloom.curation.overlays.views import compute_gradient
from faceloom.landmarks.landmarker import Box

_GROUP_FRAMES = 8
"""The approximate number of frames in a group."""
_MIN_FACE_BOXES = 4
"""How often a face must be detected in about one place within a group to get a crop."""
_WIDTH = 256
"""The width of a crop's images in px."""
_HEIGHT = 224
"""The height of a crop's images in px."""
_FACE_PX = 146
"""The height of the face in a crop's images."""
_MIN_FACE_FRACTION = 0.4
"""Faces below this fraction of the largest face's height are ignored."""
_DAMPING = 0.015
"""The damping of the reconstruction. It removes shading that is wider than a letter's strokes."""
_GAIN = 7
"""The factor by which the contrast of the steady edges is amplified."""
_FADE_RADII = (0.4, 0.75)
"""The distances from the crop's centre between which the gain fades to 0, in face heights. A busy room would distract
the detector.
"""
_MIN_SCORE = 0.6
"""The text detector's minimum score for a line."""
_MIN_ASPECT = 1.8
"""The minimum ratio of a line's length to its height. The detector mistakes a pair of eyes for a squat line."""
_MIN_LENGTH_ON_FACE = 0.3
"""The length of a line that must lie on the face, in face heights."""
_OVAL_OFFSET = 0.03
"""How far the centre of the face's oval lies below the centre of its box, as a fraction of the box's height."""
_OVAL_RADII = (0.5, 0.43)
"""The radii of the face's oval, as fractions of its box. The oval ends below the lettering on a cap."""
_EYE_POSITIONS = ((0.3, 0.3), (0.7, 0.3))
"""The approximate positions of the eyes, as fractions of the face's box."""
_GLASSES_MARGIN = 0.15
"""How far glasses reach beyond the face's box, as a fraction of its width."""
_CHEEK_PX = 55
"""The horizontal distance from the centre of a crop's images to the edge of a cheek."""
_STROKE_LEVELS = 3.5
"""The minimum contrast of a letter's edge, in levels before amplification."""
_MIN_STROKE_FRACTION = 0.02
"""The fraction of a line's pixels that must be on the edge of a letter."""
_MIN_SHOWN_FRACTION = 0.6
"""A frame shows a watermark if it has more than this fraction of the watermark's strongest edges."""


@dataclass(eq=False)
class _FaceCrop:
    """A fixed crop around one face during one group of frames.

    Attributes:
        views: The indices of the group's frames.
        faces: The face's boxes in those frames that show it, in source px.
        pictures: The cropped image of each frame that has been added so far.
        scale: The number of source px per px of the crop.
        origin: The crop's top left corner, in source px.
    """

    views: range
    faces: list[Box]
    pictures: list[np.ndarray] = field(default_factory=list)

    def __post_init__(self) -> None:
        *centre, height = np.median([(*face.centre, face.height) for face in self.faces], axis=0)
        self.scale = height / _FACE_PX
        self.origin = centre - self.scale * np.array([_WIDTH, _HEIGHT]) / 2

    def extract(self, image: np.ndarray, origin: np.ndarray | float = 0, scale: float = 1) -> np.ndarray:
        """Extract this crop from ``image``.

        Args:
            image: A source frame, or a part of one.
            origin: The image's top left corner, in source px.
            scale: The number of source px per px of the image.
        """
        image_to_crop = np.column_stack([np.eye(2) * scale, origin - self.origin]) / self.scale
        oversampling = 1 + int(self.scale / scale / 2)  # A warp alone would skip thin strokes.
        oversampled = cv2.warpAffine(
            image,
            oversampling * image_to_crop,
            (oversampling * _WIDTH, oversampling * _HEIGHT),
            borderMode=cv2.BORDER_REPLICATE,
        )
        return np.asarray(cv2.resize(oversampled, (_WIDTH, _HEIGHT), interpolation=cv2.INTER_AREA))

    def place(self, line: Line) -> Line:
        """Convert a text line from px of this crop to source px."""
        return Line(line.corners * self.scale + self.origin, line.score)


class WatermarkFinder:
    """Finds watermarks on the faces of one shot. Pass its sampled frames, about two per second, to :meth:`add` in order.

    For each face, only the crops of three groups of frames are in memory.

    Args:
        finder: The text detector.
        times_s: The times of the sampled frames, ``[N]``.
        faces: The faces in each of these frames, in source px.
    """

    def __init__(self, finder: LineFinder, times_s: np.ndarray, faces: Sequence[Sequence[Box]]) -> None:
        self.watermarks: list[TimedBox] = []
        """The watermarks that were found. The list is complete after the last frame has been added."""
        self.num_frames = 0
        """The number of frames added."""
        self._finder = finder
        self._times_s = times_s
        group_bounds = np.linspace(0, len(faces), 1 + max(1, round(len(faces) / _GROUP_FRAMES)), dtype=int).tolist()
        self._upcoming_groups = [
            (stop, [*_plan_crops(range(start, stop), faces)]) for start, stop in pairwise(group_bounds)
        ]
        """The index at which each unfinished group ends, and its crops."""
        self._before: list[_FaceCrop] = []
        """The crops of the group that precedes the waiting one."""
        self._waiting_crops: list[_FaceCrop] = []
        """The crops of the last finished group. They wait for the next group, which shows where a watermark ends."""

    def add(self, frame: np.ndarray) -> None:
        """Add the next sampled frame, uint8 RGB ``[H, W, 3]``."""
        stop, crops = self._upcoming_groups[0]
        for crop in crops:
            crop.pictures.append(crop.extract(frame))
        self.num_frames += 1
        if self.num_frames == stop:
            del self._upcoming_groups[0]
            self._advance_group(crops)
            if not self._upcoming_groups:
                self._advance_group([])

    def _advance_group(self, next_crops: list[_FaceCrop]) -> None:
        """Search the waiting crops, whose neighbours are now known, and let ``next_crops`` wait in their place."""
        for crop in self._waiting_crops:
            self.watermarks += self._search(crop, self._before + next_crops)
        self._before = self._waiting_crops
        self._waiting_crops = next_crops

    def _search(self, crop: _FaceCrop, neighbours: Sequence[_FaceCrop]) -> Iterator[TimedBox]:
        """Yield the watermarks in one crop. The crops of the neighbouring groups are used to extend their time spans."""
        steady_image = _draw_steady_edges(crop.pictures)
        lines = [
            line
            for line in self._detect_lines_on_face(steady_image, crop)
            if _has_strokes(line, steady_image) and not _is_eyes(crop.place(line), crop.faces)
        ]
        for line in lines:
            frame_indices = [*crop.views, *_find_in_neighbours(line, steady_image, crop, neighbours)]
            # A watermark may appear just after the frame before its first one, and stay until the frame after its last.
            t0_s, t1_s = self._times_s.take([min(frame_indices) - 1, max(frame_indices) + 1], mode="clip").tolist()
            yield TimedBox(bound_line(crop.place(line)), t0_s, t1_s)

    def _detect_lines_on_face(self, image: np.ndarray, crop: _FaceCrop) -> list[Line]:
        """Return the text lines in ``image`` that run across the face of ``crop``, in px of the crop."""
        return [line for line in self._finder(image, _MIN_SCORE) if _crosses_face(crop.place(line), crop.faces)]


def _plan_crops(frame_indices: range, faces: Sequence[Sequence[Box]]) -> Iterator[_FaceCrop]:
    """Yield a crop for each large face that stays in about one place during the given frames."""
    boxes = [face for index in frame_indices for face in faces[index]]
    min_height_px = _MIN_FACE_FRACTION * max((face.height for face in boxes), default=0)
    boxes = [face for face in boxes if face.height >= min_height_px]

    # Repeatedly take the largest cluster of boxes whose centres lie within one of them.
    while len(boxes) >= _MIN_FACE_BOXES:
        cluster = max(([other for other in boxes if face.holds(other.centre)] for face in boxes), key=len)
        if len(cluster) < _MIN_FACE_BOXES:
            return
        yield _FaceCrop(frame_indices, cluster)
        boxes = [face for face in boxes if face not in cluster]


def _draw_steady_edges(images: Sequence[np.ndarray]) -> np.ndarray:
    """Reconstruct an image on a grey background from the edges that all ``images`` have, or all but one.

    The inputs and the result are uint8 RGB ``[H, W, 3]``.
    """
    stack = np.array(images, np.int16)
    zero = np.int16(0)
    divergence_y, divergence_x = (
        np.diff(_keep_steady_gradients(np.diff(stack, axis=axis + 1)), axis=axis, prepend=zero, append=zero)
        for axis in (0, 1)
    )
    # Solve Poisson's equation for the image with these gradients. After a cosine transform, that is a division.
    y, x = np.ogrid[:_HEIGHT, :_WIDTH]
    laplacian = (2 * np.cos(np.pi * y / _HEIGHT) + 2 * np.cos(np.pi * x / _WIDTH) - 4 - _DAMPING).astype(np.float32)
    gain = np.interp(np.hypot(x - _WIDTH / 2, y - _HEIGHT / 2) / _FACE_PX, _FADE_RADII, (_GAIN, 0))
    planes = (
        cv2.idct(cv2.dct(plane) / laplacian) for plane in cv2.split((divergence_y + divergence_x).astype(np.float32))
    )
    return np.dstack([np.clip(128 + gain * plane, 0, 255).astype(np.uint8) for plane in planes])


def _keep_steady_gradients(gradients: np.ndarray) -> np.ndarray:
    """Return, elementwise, the value nearest to 0 between the second lowest and second highest of ``gradients[N, ...]``.

    It keeps running extremes, because sorting is far slower.
    """
    lowest = second_highest = np.minimum(gradients[0], gradients[1])
    highest = second_lowest = np.maximum(gradients[0], gradients[1])
    for gradient in gradients[2:]:
        second_lowest = np.minimum(second_lowest, np.maximum(lowest, gradient))
        lowest = np.minimum(lowest, gradient)
        second_highest = np.maximum(second_highest, np.minimum(highest, gradient))
        highest = np.maximum(highest, gradient)
    return np.asarray(np.maximum(second_lowest, 0) + np.minimum(second_highest, 0))


def _crosses_face(line: Line, faces: Sequence[Box]) -> bool:
    """Return whether ``line`` is elongated, and runs across the face in most of its boxes ``faces``.

    Such text cannot be a sign in the room, because the face would hide it.
    """
    top_left, top_right, bottom_right, bottom_left = line.corners
    length = np.linalg.norm(top_right - top_left)

    # Sample points along the middle of the line. Those inside the face's oval give the length on the face, in face
    # heights.
    centre_line = np.linspace(top_left + bottom_left, top_right + bottom_right) / 2
    lengths_on_face = []
    for face in faces:
        offsets = ((centre_line - face.centre) / (face.width, face.height) - (0, _OVAL_OFFSET)) / _OVAL_RADII
        lengths_on_face.append(np.mean(np.linalg.norm(offsets, axis=1) < 1) * length / face.height)
    return bool(
        length >= _MIN_ASPECT * np.linalg.norm(bottom_left - top_left)
        and np.median(lengths_on_face) >= _MIN_LENGTH_ON_FACE
    )


def _has_strokes(line: Line, steady_image: np.ndarray) -> bool:
    """Return whether ``line`` has sharp edges on the face in the image of steady edges.

    Without them, the detector may have mistaken the face's shading for a word.
    """
    face_columns = np.s_[:, _WIDTH // 2 - _CHEEK_PX : _WIDTH // 2 + _CHEEK_PX]
    edge_strengths = np.abs(np.diff(steady_image.astype(np.int16), axis=1, prepend=128)).max(axis=2)[face_columns][
        _make_line_mask(line)[face_columns]
    ]
    return bool(np.sum(edge_strengths >= _STROKE_LEVELS * _GAIN) > _MIN_STROKE_FRACTION * len(edge_strengths))


def _make_line_mask(line: Line) -> np.ndarray:
    """Return a mask of the pixels of a crop that are inside ``line``, bool ``[H, W]``."""
    return np.asarray(cv2.fillConvexPoly(np.zeros((_HEIGHT, _WIDTH), np.uint8), line.corners.astype(np.int32), 1) > 0)


def _is_eyes(line: Line, faces: Sequence[Box]) -> bool:
    """Return whether ``line`` contains both eyes and is hardly wider than the face, whose boxes are ``faces``.

    On a head that keeps still, eyes and glasses are steady edges too.
    """
    x0, y0, x1, y1 = np.median([astuple(face) for face in faces], axis=0)
    corners = ((line.corners - (x0, y0)) / (x1 - x0, y1 - y0)).astype(np.float32)
    ends_with_face = corners[:, 0].min() >= -_GLASSES_MARGIN and corners[:, 0].max() <= 1 + _GLASSES_MARGIN
    return bool(ends_with_face) and all(
        cv2.pointPolygonTest(corners, eye, measureDist=False) >= 0 for eye in _EYE_POSITIONS
    )


def _find_in_neighbours(
    line: Line, steady_image: np.ndarray, crop: _FaceCrop, neighbours: Sequence[_FaceCrop]
) -> Iterator[int]:
    """Yield the indices of the neighbouring crops' frames that also show a watermark.

    Args:
        line: The watermark, in px of ``crop``.
        steady_image: The image of steady edges in which it was found.
        crop: The crop from which that image was made.
        neighbours: The crops of the groups before and after.
    """
    is_inside = _make_line_mask(line)

    # Undo the amplification, and take the strongest fifth of the watermark's edges. Gradients are complex numbers, so
    # the real part of a quotient below says how much of the watermark's gradient a frame has in the same direction.
    gradients = compute_gradient(cv2.cvtColor(steady_image, cv2.COLOR_RGB2GRAY)) / _GAIN
    is_strong = is_inside & (np.abs(gradients) > np.quantile(np.abs(gradients[is_inside]), 0.8))
    for neighbour in neighbours:
        for frame_index, image in zip(neighbour.views, neighbour.pictures, strict=True):
            neighbour_gradients = compute_gradient(
                crop.extract(cv2.cvtColor(image, cv2.COLOR_RGB2GRAY), neighbour.origin, neighbour.scale)
            )
            if (
                np.sum((neighbour_gradients[is_strong] / gradients[is_strong]).real > 0.5)
                > _MIN_SHOWN_FRACTION * is_strong.sum()
            ):
                yield frame_index
