"""Who is known to be in the samples of each source."""

from collections import defaultdict
from pathlib import Path

import pyarrow as pa
import pyarrow.compute as pc

from faceloom._arrow.nulls import null_where
from faceloom.managing.relations import kept_clips
from faceloom.shards._side_tables.people import COLUMNS, join_people_columns, read_people


def list_sample_people(root: Path, clips: pa.Table) -> pa.Table:
    """``source``, ``person`` and ``name`` of the :func:`kept_clips`. The face overrules a name that a track only may show."""
    seen = join_people_columns(clips.select(["clip_id"]), read_people(root, ["track", *COLUMNS]))
    overruled = pc.and_(seen["person"].is_valid(), pc.equal(clips["person"], clips["may_show"]).fill_null(False))
    name = pc.coalesce(null_where(overruled, clips["person"]), seen["person_name"])
    return pa.table({"source": clips["source"], "person": seen["person"], "name": name})


def list_people_by_source(root: Path) -> defaultdict[str, set[str]]:
    """The ids and names of the people in each ``dataset/source_key``."""
    people: defaultdict[str, set[str]] = defaultdict(set)
    for track in list_sample_people(root, kept_clips(root)).to_pylist():
        people[track["source"]].update(filter(None, (track["person"], track["name"])))
    return people
