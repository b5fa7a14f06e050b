"""List who is known to appear in a dataset's samples, by track and by source.

A *track* is a face track that has samples. People are known by the clustering of their faces, and by the names in the
manifest.
"""

from collections import defaultdict
from pathlib import Path

import pyarrow as pa
import pyarrow.compute as pc

from faceloom.arrow.nulls import null_where
from faceloom.duplicates.groups import read_kept_tracks
from faceloom.shards.side_tables.people import COLUMNS, join_people_columns, read_people


def list_sample_people(root: Path, tracks: pa.Table) -> pa.Table:
    """Return the ``source``, the ``person`` id from the clustering, and the ``name`` for each row of ``tracks``.

    The name is the one from the manifest, or else that of the clustered person. If the manifest only says that a track
    may show somebody, that name is ignored where the clustering has identified the face.

    Args:
        tracks: The result of :func:`read_kept_tracks`, with one row per track. ``may_show`` names somebody who is in the
            source, but need not be this face. ``person`` is the name that the manifest gives this face, or else
            ``may_show``.
    """
    clustered = join_people_columns(tracks.select(["clip_id"]), read_people(root, ["track", *COLUMNS]))
    is_overruled = pc.and_(
        clustered["person"].is_valid(), pc.equal(tracks["person"], tracks["may_show"]).fill_null(False)
    )
    name = pc.coalesce(null_where(is_overruled, tracks["person"]), clustered["person_name"])
    return pa.table({"source": tracks["source"], "person": clustered["person"], "name": name})


def list_people_by_source(root: Path) -> defaultdict[str, set[str]]:
    """Map each source, as ``dataset/source_key``, to the ids and names of the people in its samples."""
    people: defaultdict[str, set[str]] = defaultdict(set)
    for track in list_sample_people(root, read_kept_tracks(root)).to_pylist():
        people[track["source"]].update(filter(None, (track["person"], track["name"])))
    return people
