"""What the rules read of each frame of a track. It is computed once, because dozens of windows may contain a frame."""

from functools import cached_property
from typing import NamedTuple

import numpy as np

from faceloom.curation._analyse.track import Track
from faceloom.curation._quality.exposure import measure_clipping, measure_colour_jumps, measure_contrast
from faceloom.curation.character._character import face_height_px
from faceloom.curation.character._identity import manners, shift_between_halves_cm, similarity_to, usual_embedding
from faceloom.curation.crop._crop import CropWindow
from faceloom.landmarks.geometry import (
    MESH_POINTS,
    CanonicalFace,
    _fit_metric_face,
    _mean_depth,
    metric_landmarks,
    pieces,
)
from faceloom.landmarks.landmarker import Region
from faceloom.landmarks.mouth import _LIP_MIDDLES, _distance, mouth_aspect_ratio

Span = tuple[int, int]
"""``[start, stop)`` in the sampled frames."""


_AHEAD = 24  # frames


class _Fit(NamedTuple):
    """Poses and lip gaps from frame ``start`` on, for a camera that looks at ``centre`` (source px)."""

    centre: tuple[float, float]
    start: int
    pose: np.ndarray
    lip_gaps_cm: np.ndarray


class PerFrameValues:
    """Values of the T frames of ``track``, in the picture ``content``. They are NaN without a face."""

    def __init__(self, track: Track, canonical: CanonicalFace, content: Region) -> None:
        self._track = track
        self._record = track.record
        self._canonical = canonical
        self._content = content
        self._shots: dict[Span, tuple[float, np.ndarray | None]] = {}
        self._fit: _Fit | None = None

    @cached_property
    def boxes(self) -> np.ndarray:
        """The face's box (x0, y0, x1, y1) in source px, ``[T, 4]``."""
        record = self._record
        boxes = np.empty((len(record), 4))
        for piece in pieces(len(record)):
            x = record.points[piece, :, 0] * record.width
            y = record.points[piece, :, 1] * record.height
            boxes[piece] = np.stack([x.min(axis=1), y.min(axis=1), x.max(axis=1), y.max(axis=1)], axis=1)
        return boxes

    @cached_property
    def heights_px(self) -> np.ndarray:
        """The face's height, ``[T]``."""
        return face_height_px(self._record.points, self._record.width, self._record.height)

    @cached_property
    def mouth_aspects(self) -> np.ndarray:
        """The opening of the mouth over its width, ``[T]``."""
        return mouth_aspect_ratio(self._record.points, self._record.width, self._record.height)

    @cached_property
    def lip_gaps_cm(self) -> np.ndarray:
        """The gap between the lips as the camera of the whole frame sees it, ``[T]``."""
        record = self._record
        lips = metric_landmarks(record.points, record.width, record.height, self._canonical, only=_LIP_MIDDLES).points
        return _distance(lips, 0, 1)

    @cached_property
    def light(self) -> tuple[np.ndarray, np.ndarray, np.ndarray]:
        """The clipped share of the skin and the contrast, both ``[T]``, and the jumps of colour, ``[T - 4]``."""
        colours = np.hstack([self._track.skin, self._track.forehead], dtype=np.float32)
        views = self._track._views
        contrast = np.full(len(colours), np.nan) if views is None else measure_contrast(colours, views)
        return measure_clipping(colours), contrast, measure_colour_jumps(colours)

    def estimate_pose_in_crop(self, crop: CropWindow, window: Span) -> tuple[np.ndarray, np.ndarray]:
        """The poses ``[n, 4, 4]`` and lip gaps ``[n]`` in cm of a window, for a camera that looks at the middle of ``crop``.

        To the camera of the whole frame, a face at its side seems turned by 12°.
        """
        centre, (start, stop), fit = (crop.x + crop.w / 2, crop.y + crop.h / 2), window, self._fit
        # Seven of ten windows have the centre of the one before, and share most of its frames.
        if fit is None or fit.centre != centre or not 0 <= start - fit.start < len(fit.pose):
            fit = self._fit_to(centre, start, stop)
        elif (end := fit.start + len(fit.pose)) < stop:
            more = self._fit_to(centre, end, stop + _AHEAD)
            kept = slice(start - fit.start, None)
            pose = np.concatenate([fit.pose[kept], more.pose])
            fit = _Fit(centre, start, pose, np.concatenate([fit.lip_gaps_cm[kept], more.lip_gaps_cm]))
        self._fit, part = fit, slice(start - fit.start, stop - fit.start)
        return fit.pose[part], fit.lip_gaps_cm[part]

    def compute_identity_statistics(self, window: Span, shot: Span) -> dict[str, float]:
        """The statistics that say whether ``window`` and its ``shot`` show one person. NaN if that is not known."""
        embeddings = self._track.embeddings
        if shot not in self._shots:
            self._shots[shot] = self._shift_cm(shot), usual_embedding(embeddings, shot)
        shot_shift_cm, usual = self._shots[shot]
        return {
            "identity_shift_cm": self._shift_cm(window),
            "shot_identity_shift_cm": shot_shift_cm,
            "identity_similarity": similarity_to(usual, embeddings, window),
        }

    def _fit_to(self, centre: tuple[float, float], start: int, stop: int) -> _Fit:
        width = self._record.width
        height = self._record.height
        (_, _, w, h) = self._content
        points, depth = (values[start:stop] for values in self._to_fit)
        middle = np.array([centre[0] / width, centre[1] / height, 0])
        centred = (points - middle) * [width / w, height / h, width / w] + [0.5, 0.5, 0]
        pose, lips = _fit_metric_face(centred, depth, w, h, self._canonical)
        return _Fit(centre, start, pose, _distance(lips, 0, 1))

    def _shift_cm(self, span: Span) -> float:
        part = slice(*span)
        return shift_between_halves_cm(self._track.rigid[part], self._manners[part], self._record.found[part])

    @cached_property
    def _manners(self) -> np.ndarray:
        return manners(self._record)

    @cached_property
    def _to_fit(self) -> tuple[np.ndarray, np.ndarray]:
        """The points that poses are fitted to and the lips; and the mean depth of the mesh, which no crop changes."""
        record = self._record
        (_, _, w, h) = self._content
        depth = np.empty(len(record))
        for piece in pieces(len(record)):
            z = record.points[piece, :MESH_POINTS, 2].astype(np.float64) * (record.width / w)
            depth[piece] = _mean_depth(z, w, h)
        return record.points.take([*self._canonical.basis, *_LIP_MIDDLES], axis=1), depth
