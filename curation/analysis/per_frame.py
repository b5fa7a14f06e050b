"""Cache the per-frame values of a tracked face that the rules read.

Dozens of candidate windows may contain the same frame, so each value is computed once for the whole track.

The track's ``record`` holds the landmarks, with x and z as fractions of the frame's width and y of its height. Its
``rigid`` points are those that no expression moves, in cm, and ``canonical.basis`` lists their indices.
"""

from functools import cached_property

import numpy as np

from faceloom.curation.analysis.track import Track
from faceloom.curation.character.identity import (
    describe_head_appearance,
    shift_between_halves_cm,
    similarity_to,
    usual_embedding,
)
from faceloom.curation.character.main_person import face_height_px
from faceloom.curation.quality.exposure import measure_clipping, measure_colour_jumps, measure_contrast
from faceloom.landmarks.geometry import CanonicalFace, iter_frame_chunks
from faceloom.landmarks.head_pose import fit_as_seen
from faceloom.landmarks.mouth import distance, mouth_aspect_ratio
from faceloom.landmarks.topology import INNER_LIP_MIDDLES

Span = tuple[int, int]
"""A half-open range ``(start, stop)`` of sampled frames."""


class PerFrameValues:
    """Lazily computed values for the T frames of a track.

    Except for the colour jumps, they are NaN in frames without a face.

    Args:
        canonical: The reference face mesh to which poses are fitted.
    """

    def __init__(self, track: Track, canonical: CanonicalFace) -> None:
        self._track = track
        self._record = track.record
        self._canonical = canonical
        self._shots: dict[Span, tuple[float, np.ndarray | None]] = {}
        """The shift of the head's shape and the median embedding of each shot that was asked for."""

    @cached_property
    def boxes(self) -> np.ndarray:
        """The face's box ``(x0, y0, x1, y1)`` in source pixels, ``[T, 4]``."""
        record = self._record
        boxes = np.empty((len(record), 4))

        # Work in chunks of frames, to limit the memory of the intermediate results.
        for chunk in iter_frame_chunks(len(record)):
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
        """The gap between the lips in cm, ``[T]``."""
        record = self._record
        lips = fit_as_seen(record.points, record.width, record.height, self._canonical, only=INNER_LIP_MIDDLES).points
        return distance(lips, 0, 1)

    @cached_property
    def lighting(self) -> tuple[np.ndarray, np.ndarray, np.ndarray]:
        """The clipped fraction of the skin ``[T]``, the contrast ``[T]``, and the colour jumps ``[T - 4]``."""
        # Use the colours at points on the skin and the forehead, and ``views``, a tiny grey image of each whole frame.
        colours = np.hstack([self._track.skin, self._track.forehead], dtype=np.float32)
        thumbnails = self._track.views
        contrast = np.full(len(colours), np.nan) if thumbnails is None else measure_contrast(colours, thumbnails)
        return measure_clipping(colours), contrast, measure_colour_jumps(colours)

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

    def _measure_shape_shift_cm(self, span: Span) -> float:
        """Return how much the head's shape differs between the two halves of ``span``, or NaN if they cannot be compared."""
        frames = slice(*span)
        return shift_between_halves_cm(self._track.rigid[frames], self._appearances[frames], self._record.found[frames])

    @cached_property
    def _appearances(self) -> np.ndarray:
        """The pose, distance and expression of each frame, ``[T, 54]``.

        Head shapes are compared only between similar frames.
        """
        return describe_head_appearance(self._record)
