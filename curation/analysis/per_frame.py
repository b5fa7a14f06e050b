"""Cache the per-frame values of a tracked face that the rules read.

A *window* is a range of frames that can become a training sample. Dozens of candidate windows may contain the same
frame, so each value is computed once for the whole track.

The track's ``record`` holds the landmarks, with x and z as fractions of the frame's width and y of its height. Its
``rigid`` points are those that no expression moves, in cm, and ``canonical.basis`` lists their indices.
"""

from functools import cached_property
from typing import NamedTuple

import numpy as np

from faceloom.curation.analysis.track import Track
from faceloom.curation.character.identity import manners, shift_between_halves_cm, similarity_to, usual_embedding
from faceloom.curation.character.main_person import face_height_px
from faceloom.curation.crop.window import CropWindow
from faceloom.curation.quality.exposure import measure_clipping, measure_colour_jumps, measure_contrast
from faceloom.landmarks.geometry import MESH_POINTS, CanonicalFace, fit_metric_face, mean_depth, pieces
from faceloom.landmarks.landmarker import Region
from faceloom.landmarks.mouth import distance, mouth_aspect_ratio
from faceloom.landmarks.topology import INNER_LIP_MIDDLES

Span = tuple[int, int]
"""A half-open range ``(start, stop)`` of sampled frames."""


_LOOKAHEAD_FRAMES = 24
"""How many frames beyond a window are fitted in advance when the cached poses are extended."""


class _PoseFit(NamedTuple):
    """Head poses and lip gaps from the frame ``start`` on, for a camera that is aimed at ``centre``, in source pixels."""

    centre: tuple[float, float]
    start: int
    pose: np.ndarray
    lip_gaps_cm: np.ndarray


class PerFrameValues:
    """Lazily computed values for the T frames of a track. Except for the colour jumps, they are NaN in frames without a
    face.

    Args:
        canonical: The reference face mesh to which poses are fitted.
        content: The image area that the camera filmed, as ``(x, y, width, height)`` in source pixels.
    """

    def __init__(self, track: Track, canonical: CanonicalFace, content: Region) -> None:
        self._track = track
        self._record = track.record
        self._canonical = canonical
        self._content = content
        self._shots: dict[Span, tuple[float, np.ndarray | None]] = {}
        """The shift of the head's shape and the median embedding of each shot that was asked for."""
        self._fit: _PoseFit | None = None
        """The most recent pose fit, which the next window can often reuse."""

    @cached_property
    def boxes(self) -> np.ndarray:
        """The face's box ``(x0, y0, x1, y1)`` in source pixels, ``[T, 4]``."""
        record = self._record
        boxes = np.empty((len(record), 4))

        # Work in chunks of frames, to limit the memory of the intermediate results.
        for chunk in pieces(len(record)):
            x = record.points[chunk, :, 0] * record.width
            y = record.points[chunk, :, 1] * record.height
            boxes[chunk] = np.stack([x.min(axis=1), y.min(axis=1), x.max(axis=1), y.max(axis=1)], axis=1)
        return boxes

    @cached_property
    def heights_px(self) -> np.ndarray:
        """The face's height from forehead to chin in source pixels, ``[T]``."""
        return face_height_px(self._record.points, self._record.width, self._record.height)

    @cached_property
    def mouth_aspects(self) -> np.ndarray:
        """The opening of the mouth divided by its width, ``[T]``."""
        return mouth_aspect_ratio(self._record.points, self._record.width, self._record.height)

    @cached_property
    def lip_gaps_cm(self) -> np.ndarray:
        """The gap between the lips as the camera of the whole frame sees it, ``[T]``."""
        record = self._record
        size = record.width, record.height
        lips = self._track.geometry.fit(record.points, size, self._canonical, only=INNER_LIP_MIDDLES).points
        return distance(lips, 0, 1)

    @cached_property
    def light(self) -> tuple[np.ndarray, np.ndarray, np.ndarray]:
        """The clipped fraction of the skin ``[T]``, the contrast ``[T]``, and the colour jumps ``[T - 4]``."""
        # Use the colours at points on the skin and the forehead, and ``views``, a tiny grey image of each whole frame.
        colours = np.hstack([self._track.skin, self._track.forehead], dtype=np.float32)
        thumbnails = self._track.views
        contrast = np.full(len(colours), np.nan) if thumbnails is None else measure_contrast(colours, thumbnails)
        return measure_clipping(colours), contrast, measure_colour_jumps(colours)

    def estimate_pose_in_crop(self, crop: CropWindow, window: Span) -> tuple[np.ndarray, np.ndarray]:
        """Return a window's head poses ``[n, 4, 4]`` and lip gaps ``[n]`` in cm, as seen in ``crop``.

        If the track's geometry depends on the face's position, they are fitted again for a camera that is aimed at the
        crop's centre. To the nominal camera of the whole frame, a face at its side seems to be turned by 12°.
        """
        if not self._track.geometry.depends_on_position:
            return self._record.pose[slice(*window)], self.lip_gaps_cm[slice(*window)]

        centre = (crop.x + crop.w / 2, crop.y + crop.h / 2)
        start, stop = window
        fit = self._fit
        # Reuse the last fit if possible. Seven of ten windows have the previous one's centre, and share most of its
        # frames.
        if fit is None or fit.centre != centre or not 0 <= start - fit.start < len(fit.pose):
            fit = self._fit_poses(centre, start, stop)
        elif (fit_stop := fit.start + len(fit.pose)) < stop:
            extension = self._fit_poses(centre, fit_stop, stop + _LOOKAHEAD_FRAMES)
            reused = slice(start - fit.start, None)
            pose = np.concatenate([fit.pose[reused], extension.pose])
            fit = _PoseFit(centre, start, pose, np.concatenate([fit.lip_gaps_cm[reused], extension.lip_gaps_cm]))
        self._fit = fit
        window_slice = slice(start - fit.start, stop - fit.start)
        return fit.pose[window_slice], fit.lip_gaps_cm[window_slice]

    def compute_identity_statistics(self, window: Span, shot: Span) -> dict[str, float]:
        """Return the statistics that say whether a window and its shot show a single person.

        The two shifts say how much the head's shape differs between the halves of the window and of the shot. The
        similarity compares the window's face recognition embeddings with the shot's median one. A value is NaN if it is
        unknown.
        """
        embeddings = self._track.embeddings
        if shot not in self._shots:
            self._shots[shot] = self._measure_shape_shift_cm(shot), usual_embedding(embeddings, shot)
        shot_shift_cm, median_embedding = self._shots[shot]
        return {
            "identity_shift_cm": self._measure_shape_shift_cm(window),
            "shot_identity_shift_cm": shot_shift_cm,
            "identity_similarity": similarity_to(median_embedding, embeddings, window),
        }

    def _fit_poses(self, centre: tuple[float, float], start: int, stop: int) -> _PoseFit:
        """Fit the poses and lip gaps of the frames ``start`` to ``stop``, for a nominal camera aimed at ``centre``."""
        width = self._record.width
        height = self._record.height
        (_, _, w, h) = self._content
        points, depth = (values[start:stop] for values in self._fit_inputs)

        # Express the points as fractions of an image that has the size of the filmed area, and ``centre`` in its
        # middle.
        normalised_centre = np.array([centre[0] / width, centre[1] / height, 0])
        centred_points = (points - normalised_centre) * [width / w, height / h, width / w] + [0.5, 0.5, 0]

        # The fit uses the rigid points, and returns the points that follow them in cm: the middles of the two lips.
        pose, lips = fit_metric_face(centred_points, depth, w, h, self._canonical)
        return _PoseFit(centre, start, pose, distance(lips, 0, 1))

    def _measure_shape_shift_cm(self, span: Span) -> float:
        """Return how much the head's shape differs between the two halves of ``span``, or NaN if they cannot be compared."""
        frames = slice(*span)
        return shift_between_halves_cm(self._track.rigid[frames], self._appearances[frames], self._record.found[frames])

    @cached_property
    def _appearances(self) -> np.ndarray:
        """The pose, distance and expression of each frame, ``[T, 54]``.

        Head shapes are compared only between similar frames.
        """
        return manners(self._record)

    @cached_property
    def _fit_inputs(self) -> tuple[np.ndarray, np.ndarray]:
        """The inputs of a pose fit that no crop changes: the rigid and lip points of each frame, and its mean mesh depth."""
        record = self._record
        (_, _, w, h) = self._content
        depth = np.empty(len(record))
        for chunk in pieces(len(record)):
            z = record.points[chunk, :MESH_POINTS, 2].astype(np.float64) * (record.width / w)
            depth[chunk] = mean_depth(z, w, h)
        return record.points.take([*self._canonical.basis, *INNER_LIP_MIDDLES], axis=1), depth
