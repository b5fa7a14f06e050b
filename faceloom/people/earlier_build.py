"""Match the face tracks of a build with ``--reuse`` to the face tracks of the earlier build, even where their ids have
changed.

``--reuse`` builds a new dataset with results of an earlier one. Through the matches, its people inherit their ids.

A face track's id changes with the source's name, or with another census (sparse face detection). Face tracks are
matched by id, then by their time and position in the same video, and last by their time and face embedding. In a face
track's row, ``face`` is the face box.
"""

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc

from faceloom.array_types import Ints
from faceloom.arrow.codes import factorize
from faceloom.duplicates.renamed_sources import SourceRenaming
from faceloom.people.face_tracks import have_same_embedder, read_face_tracks
from faceloom.people.overlaps import compute_face_track_durations_s, find_crossing_face_tracks, pair_face_tracks
from faceloom.shards.dataset import DatasetRecord

_FACE_TRACK_COLUMNS = ["lane_id", "clip_id", "part", "source_key", "lane", "t0_s", "t1_s", "face", "person"]
_SAME_MOMENT_LIMIT_FRACTION = 0.5
"""The fraction of a person's distance limit within which two face tracks must match. The same moments of a face are
more alike than two arbitrary views of it.
"""
_CHUNK_PAIRS = 1 << 15


def match_earlier_face_tracks(renaming: SourceRenaming, old: pa.Table, new: pa.Table, limit: float) -> Ints:
    """Return, for each new face track, the row of its counterpart among the old face tracks, or -1.

    Args:
        renaming: Describes both builds. ``earlier`` and ``dataset`` are the folders of the old and the new one. ``old``
            and ``new`` are their ledger rows, with the checksum of each row's video as ``file``.
        old: The earlier build's face tracks, with their ``person``. A face track whose ``lane_id`` is null is never
            matched.
        new: The new build's face tracks, with their ``person``.
        limit: The largest distance between embeddings within one person.
    """
    old_rows = np.array(pc.index_in(new["lane_id"], old["lane_id"]).fill_null(-1), np.int64)
    if (old_rows >= 0).all():
        return old_rows

    # Add the checksum of each face track's video, as the column `file`.
    old, new = (
        face_tracks.select(_FACE_TRACK_COLUMNS).append_column(
            "file", rows["file"].take(pc.index_in(face_tracks["clip_id"], rows["clip_id"]))
        )
        for face_tracks, rows in ((old, renaming.old), (new, renaming.new))
    )
    old_rows = np.where(old_rows < 0, _match_places(old, new), old_rows)
    unmatched_old = np.flatnonzero(np.bincount(old_rows[old_rows >= 0], minlength=len(old)) == 0)
    unmatched_new = np.flatnonzero(old_rows < 0)
    new_matches, old_matches = _match_faces(
        renaming, old.take(unmatched_old), new.take(unmatched_new), _SAME_MOMENT_LIMIT_FRACTION * limit
    )
    old_rows[unmatched_new[new_matches]] = unmatched_old[old_matches]
    return old_rows


def _match_places(old: pa.Table, new: pa.Table) -> Ints:
    """Return, for each new face track, the old face track that overlaps it longest at the same position in the same
    video, or -1.

    Each of the two face tracks must mostly overlap face tracks of the other's person, because one analysis may have
    missed a cut between two people.
    """
    # In each pair, `first` is a row of `new` and `second` a row of `old`. `start_ms` and `stop_ms` bound their overlap.
    pairs = pair_face_tracks(new, old, "file")

    # A crossing face track shares its time and position with another face track of its manifest entry, so a position
    # does not identify it.
    is_usable = ~find_crossing_face_tracks(old) & np.asarray(old["lane_id"].is_valid(), bool)
    pairs = pairs.select(is_usable[pairs.second] & ~find_crossing_face_tracks(new)[pairs.first])
    new_rows = pairs.first
    old_rows = pairs.second
    # `sum_seconds` gives, for each pair, the total time for which the face track overlaps any face tracks of its
    # partner's person.
    pairs = pairs.select(
        (
            pairs.sum_seconds(new_rows, factorize(old["person"])[old_rows])
            > compute_face_track_durations_s(new)[new_rows] / 2
        )
        & (
            pairs.sum_seconds(old_rows, factorize(new["person"])[new_rows])
            > compute_face_track_durations_s(old)[old_rows] / 2
        )
    )
    matches = np.full(len(new), -1)

    # The cost is the negated length of the overlap, so the longest overlap wins.
    best_pairs = _choose_cheapest_pairs(pairs.first, pairs.start_ms - pairs.stop_ms)
    matches[pairs.first[best_pairs]] = pairs.second[best_pairs]
    return matches


def _match_faces(renaming: SourceRenaming, old: pa.Table, new: pa.Table, limit: float) -> tuple[Ints, Ints]:
    """Match face tracks that have the same face at the same time, although the face may have moved, or its video was
    encoded again.

    Returns:
        The rows of the matched new face tracks, and those of their old face tracks. Both are empty if the builds have
        different recognition models.
    """
    # The candidates are the face tracks that overlap in time, wherever their faces are, in videos with the same
    # checksum or the same name.
    new_rows, old_rows = np.hstack(
        [pair_face_tracks(new, old, by, ignore_positions=True)[:2] for by in ("file", "source_key")]
    )
    roots = renaming.dataset, renaming.earlier
    if not len(new_rows) or not have_same_embedder(*(DatasetRecord.load(root).config for root in roots)):
        return new_rows[:0], old_rows[:0]
    faces = []
    embedding_rows = []
    distances = np.full(len(new_rows), np.inf)

    # Read the embeddings of the new build, and then those of the old one. For each side, `embedding_rows` gives every
    # pair's row in `faces`, or -1 if its face track has no stored embedding.
    for root, table, paired_rows in zip(roots, (new, old), (new_rows, old_rows), strict=True):
        face_tracks = read_face_tracks(root, table["part"].take(paired_rows).unique().to_pylist(), skip_damaged=True)
        face_track_rows = pc.index_in(table["lane_id"], face_tracks.rows["lane_id"])
        faces.append(face_tracks.embeddings[np.asarray(face_track_rows.drop_null(), np.int64)])
        embedding_rows.append(
            np.where(face_track_rows.is_valid(), np.cumsum(face_track_rows.is_valid()) - 1, -1)[paired_rows]
        )
        del face_tracks
    comparable_pairs = np.flatnonzero(np.minimum(*embedding_rows) >= 0)
    for start in range(0, len(comparable_pairs), _CHUNK_PAIRS):
        chunk = comparable_pairs[start : start + _CHUNK_PAIRS]
        distances[chunk] = np.linalg.norm(
            faces[0][embedding_rows[0][chunk]].astype(np.float32) - faces[1][embedding_rows[1][chunk]], axis=1
        )
    best_pairs = _choose_cheapest_pairs(new_rows, distances)
    best_pairs = best_pairs[distances[best_pairs] <= limit]
    return new_rows[best_pairs], old_rows[best_pairs]


def _choose_cheapest_pairs(face_tracks: Ints, costs: np.ndarray) -> Ints:
    """Return, for each distinct face track in ``face_tracks``, the position of its entry with the lowest cost."""
    order = np.argsort(costs, kind="stable")
    return order[np.unique(face_tracks[order], return_index=True)[1]]
