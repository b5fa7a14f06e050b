"""Collect what tells people apart besides their faces: names, being seen at the same time, and how well a face is seen.

A *double* is a pair of very similar faces that are seen at the same time.

In a face track's row, ``face`` is its box as x0, y0, x1, y1. The face track of a photo lasts from 0 to
:data:`PHOTO_DURATION_S`. The column ``replaced_in`` exists only if manifest entries were processed again or removed. It
has the number of the revision that replaced the face track's entry, or 0, and so tells the versions of a source apart.
"""

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc
from numpy.typing import NDArray

from faceloom.array_types import Ints
from faceloom.arrow.codes import factorize
from faceloom.people.clustering.grouping import ClusterConstraints
from faceloom.people.face_tracks import REPLACED_IN_COLUMN, FaceTrackEmbeddings
from faceloom.shards.format.photos import PHOTO_DURATION_S

_MIN_FRAMES = 2
"""The minimum number of embedded frames in a good face track, unless it is a photo."""
_MIN_FACE_HEIGHT_PX = 48
"""The minimum face height in a good face track."""
_MAX_TURN_DEG = 45
"""The maximum angle by which the face in a good face track is turned away from the camera."""
_MIN_OVERLAP_S = 1.0
"""How long two face tracks must overlap to count as simultaneous. A face track extends a little beyond its face, so the
two face tracks of somebody who has moved may overlap briefly.
"""
_DOUBLE_LIMIT_FRACTION = 0.6
"""Simultaneous faces within this fraction of the limit are probably a person and their image on a screen."""
_CHUNK_PAIRS = 65_536


def collect_identity_evidence(
    face_tracks: FaceTrackEmbeddings, limit: float
) -> tuple[NDArray[np.bool_], ClusterConstraints]:
    """Return a mask of the good face tracks, and the constraints on which face tracks must or must not be the same person.

    In the constraints, ``same`` pairs the face tracks that have the same name, and the two versions of a face track
    whose entry was processed again. ``apart`` pairs those that are seen at the same time. ``exclusive`` has the number
    of the corpus for each named face track, and -1 for the others, so that different names within one corpus are never
    merged.
    """
    rows = face_tracks.rows
    num_frames, height, turn, is_poster_or_mirror = (
        rows[name].to_numpy() for name in ("frames", "face_height_px", "turn_deg", "aside")
    )
    is_long_enough = (num_frames >= _MIN_FRAMES) | (rows["t1_s"].to_numpy() == PHOTO_DURATION_S)
    is_good = is_long_enough & (height >= _MIN_FACE_HEIGHT_PX) & (np.abs(turn) <= _MAX_TURN_DEG) & ~is_poster_or_mirror

    # Face tracks that are seen at the same time show different people, unless one is an image of the other.
    apart_pairs = seen_at_once(rows)
    is_double = np.zeros(len(apart_pairs), bool)
    for start in range(0, len(apart_pairs), _CHUNK_PAIRS):
        a, b = face_tracks.embeddings[apart_pairs[start : start + _CHUNK_PAIRS].T].astype(np.float32)
        is_double[start : start + _CHUNK_PAIRS] = np.linalg.norm(a - b, axis=1) <= _DOUBLE_LIMIT_FRACTION * limit
    # A pair is a person and their own image if one face was rejected as a poster or a mirror image (the column
    # ``aside``), and the two are also a double. That flag alone would not do, because another person who sits still may
    # be mistaken for a poster.
    is_own_image = is_double & is_poster_or_mirror[apart_pairs].any(axis=1)
    # Any other double remains a separate person. Its smaller face must not be good, or it would attract half of the
    # person's face tracks.
    a, b = apart_pairs[is_double & ~is_own_image].T
    is_good[np.where(height[a] < height[b], a, b)] = False
    apart_pairs = apart_pairs[~is_own_image]

    # Face tracks with the same name are one person, and different names within one corpus are different people.
    names = factorize(get_listed_names(rows))
    named_face_tracks = np.flatnonzero(names >= 0)
    first_face_track_by_name = named_face_tracks[np.unique(names[named_face_tracks], return_index=True)[1]]
    corpus = np.full(len(rows), -1)
    corpus[named_face_tracks] = factorize(rows["dataset"].take(named_face_tracks))
    same_pairs = np.concatenate(
        [
            np.column_stack([first_face_track_by_name[names[named_face_tracks]], named_face_tracks]),
            _find_reprocessed_pairs(face_tracks),
        ]
    )
    return is_good, ClusterConstraints(same_pairs, apart_pairs, corpus)


def _find_reprocessed_pairs(face_tracks: FaceTrackEmbeddings) -> Ints:
    """Return the pairs, ``[P, 2]``, that are the same face track before and after its manifest entry was processed
    again, as for a reviewer's trim.
    """
    rows = face_tracks.rows
    first_face_track_by_key = dict[tuple[object, ...], int]()
    pairs = []
    if REPLACED_IN_COLUMN in rows.column_names:
        revised_keys = rows["source_key"].filter(pc.greater(rows[REPLACED_IN_COLUMN], 0))
        face_track_indices = np.flatnonzero(is_revised := pc.is_in(rows["source_key"], revised_keys))
        places = rows.select(["dataset", "source_key", "lane", "t0_s"]).filter(is_revised).to_pylist()

        # Two face tracks are the same if they agree in source, face track number and start, and their embeddings are
        # identical.
        for face_track_index, place in zip(face_track_indices.tolist(), places, strict=True):
            if (
                twin := first_face_track_by_key.setdefault(
                    (*place.values(), face_tracks.embeddings[face_track_index].tobytes()), face_track_index
                )
            ) != face_track_index:
                pairs.append((twin, face_track_index))
    return np.array(pairs, np.int64).reshape(-1, 2)


def get_listed_names(rows: pa.Table) -> pa.ChunkedArray:
    """Return the name that the manifest gives each face track, as ``dataset/person_id``, or null if it gives none."""
    return pc.binary_join_element_wise(rows["dataset"], rows["person_id"], "/")


def factorize_files(rows: pa.Table) -> Ints:
    """Return a number for each face track that is equal for the face tracks of the same version of a source."""
    names = (name for name in ("dataset", "source_key", REPLACED_IN_COLUMN) if name in rows.column_names)
    return factorize(pc.binary_join_element_wise(*(rows[name].cast(pa.string()) for name in names), "\0"))


def seen_at_once(rows: pa.Table) -> Ints:
    """Return the pairs of face tracks, ``[P, 2]``, that a source shows at the same time in different positions."""
    face_tracks_with_box = np.flatnonzero(pc.is_valid(rows["face"]))
    source = factorize_files(rows)[face_tracks_with_box]
    rows = rows.select(["t0_s", "t1_s", "face"]).take(face_tracks_with_box)
    t0_s = rows["t0_s"].to_numpy()
    t1_s = rows["t1_s"].to_numpy()

    # Lengthen the face tracks of a photo, so that its faces overlap for long enough to count as simultaneous.
    t1_s = np.where(t1_s == PHOTO_DURATION_S, _MIN_OVERLAP_S, t1_s)
    boxes = pc.list_flatten(rows["face"]).to_numpy().reshape(-1, 2, 2)
    centres = boxes.mean(axis=1)
    half_sizes = (boxes[:, 1] - boxes[:, 0]) / 2

    # In the order of their starts, compare each face track with the one `step` places later, for as long as the two can
    # overlap.
    order = np.lexsort((t0_s, source))
    pairs = [np.zeros((0, 2), np.int64)]
    positions = np.arange(len(order))
    step = 1
    while len(positions := positions[positions + step < len(order)]):
        a = order[positions]
        b = order[positions + step]
        is_still_running = (source[a] == source[b]) & (t0_s[b] + _MIN_OVERLAP_S <= t1_s[a])
        # The positions must differ, because the entries of a manifest may overlap, and then have the same face twice.
        is_elsewhere = (np.abs(centres[a] - centres[b]) > np.minimum(half_sizes[a], half_sizes[b])).any(axis=1)
        pairs.append(np.column_stack([a, b])[is_still_running & is_elsewhere & (t0_s[b] + _MIN_OVERLAP_S <= t1_s[b])])
        positions = positions[is_still_running]
        step = step + 1
    return face_tracks_with_box[np.concatenate(pairs)]
