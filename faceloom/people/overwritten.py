"""Find the face tracks of an earlier build whose ids may stand for somebody else in a new build with ``--reuse``.

A face track's id derives from its file's name. So if the file was overwritten, the new build may give the ids of the
old face tracks and their samples to other footage.

``--reuse`` builds a new dataset with results of an earlier one. If the earlier dataset was itself updated after a file
changed, it keeps the old rows of that file, marked as replaced.
"""

from collections import defaultdict
from collections.abc import Iterator
from pathlib import Path

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc
from numpy.typing import NDArray

from faceloom.duplicates.renamed_sources import SourceRenaming
from faceloom.people.face_tracks import read_face_tracks
from faceloom.record_types import SourceName
from faceloom.shards.decisions.replaced import read_replaced

_APPEARANCE_COLUMNS = ["dataset", "source_key", "person"]
"""The columns that say that a person appears in a source."""
COLUMNS = ["clip_id", "lane_id", *_APPEARANCE_COLUMNS]
"""The columns of ``people.parquet`` that :func:`find_overwritten_face_tracks` needs."""


def find_overwritten_face_tracks(renaming: SourceRenaming, people: pa.Table, limit: float) -> NDArray[np.bool_]:
    """Return a mask of the earlier build's face tracks whose video was overwritten with footage that lacks their person.

    Args:
        renaming: Describes both builds. ``earlier`` and ``dataset`` are the folders of the old and the new one. ``old``
            and ``new`` are their ledger rows, with each row's block as ``part``.
        people: The earlier build's ``people.parquet``, with at least :data:`COLUMNS`.
        limit: The largest distance between embeddings within one person.
    """
    return _find_overwritten_by_revisions(renaming.earlier, people) | _find_overwritten_by_faces(
        renaming, people, limit
    )


def _find_overwritten_by_faces(renaming: SourceRenaming, people: pa.Table, limit: float) -> NDArray[np.bool_]:
    """Return a mask of the face tracks whose video was overwritten after the earlier build, and whose face is not in
    the new video.

    The earlier build has not seen these videos, so only the embeddings can tell.
    """
    # Of the earlier build's sources (`before`), select those whose name now belongs to a video with another checksum,
    # and whose own video has not just been renamed.
    if not (overwritten_sources := set(filter(renaming.is_other_video, renaming.before))):
        return np.zeros(len(people), bool)
    is_overwritten_key = pc.field("source_key").isin([key for _, key in overwritten_sources])
    old_face_tracks, new_face_tracks = (
        read_face_tracks(dataset, rows.filter(is_overwritten_key)["part"].unique().to_pylist(), skip_damaged=True)
        for dataset, rows in ((renaming.earlier, renaming.old), (renaming.dataset, renaming.new))
    )
    new_faces_by_source = defaultdict(list)
    surviving_face_track_ids = set()
    for source, face in zip(
        _iter_sources(new_face_tracks.rows), new_face_tracks.embeddings.astype(np.float32), strict=True
    ):
        new_faces_by_source[source].append(face)

    # An old face track survives if any face in the new video is near it. Embeddings of different lengths come from
    # different models, and never match.
    for lane_id, source, face in zip(
        old_face_tracks.rows["lane_id"].to_pylist(),
        _iter_sources(old_face_tracks.rows),
        old_face_tracks.embeddings,
        strict=True,
    ):
        if source in overwritten_sources and any(
            len(new_face) == len(face) and np.linalg.norm(new_face - face) <= limit
            for new_face in new_faces_by_source[source]
        ):
            surviving_face_track_ids.add(lane_id)
    face_tracks = zip(people["lane_id"].to_pylist(), _iter_sources(people), strict=True)
    return np.array(
        [source in overwritten_sources and lane_id not in surviving_face_track_ids for lane_id, source in face_tracks],
        bool,
    )


def _iter_sources(rows: pa.Table) -> Iterator[SourceName]:
    """Return the dataset and the source key of each row."""
    return zip(rows["dataset"].to_pylist(), rows["source_key"].to_pylist(), strict=True)


def _find_overwritten_by_revisions(root: Path, people: pa.Table) -> NDArray[np.bool_]:
    """Return a mask of the face tracks that the dataset ``root`` has itself replaced, and whose person no longer
    appears in their source.

    Face tracks whose entries were merely removed from the manifest are not marked.
    """
    replaced = read_replaced(root)
    if not (is_replaced := replaced.is_replaced(people)).any():
        return is_replaced
    texts = (people[name].cast(pa.large_string()) for name in _APPEARANCE_COLUMNS)
    appearances = pc.binary_join_element_wise(*texts, pa.scalar("\0", pa.large_string()))
    is_still_valid = pc.or_(
        pc.is_in(appearances, appearances.filter(~is_replaced)), pc.is_in(people["clip_id"], replaced.unlisted_ids)
    )
    return np.asarray(pc.and_not(is_replaced, is_still_valid), bool)
