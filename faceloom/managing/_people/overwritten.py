"""Finds the lanes whose ids may stand for somebody else in a build with ``--reuse``."""

from collections import defaultdict
from collections.abc import Iterator
from pathlib import Path

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc
from numpy.typing import NDArray

from faceloom.managing._copies.renaming import SourceName, SourceRenaming
from faceloom.managing._people.lanes import read_lanes
from faceloom.shards._decisions.replaced import read_replaced

_SEEN = ["dataset", "source_key", "person"]
COLUMNS = ["clip_id", "lane_id", *_SEEN]


def find_overwritten_lanes(renaming: SourceRenaming, people: pa.Table, limit: float) -> NDArray[np.bool_]:
    """Which lanes of ``people``, the :data:`COLUMNS` of the origin, have given way to footage that lacks their person.

    Ids come from a file's name. So the new build gives the ids of these lanes and their tracks to the file's new
    footage. Within a person, embeddings are at most ``limit`` apart.
    """
    return _find_replaced(renaming.earlier, people) | _find_unnoticed(renaming, people, limit)


def _find_unnoticed(renaming: SourceRenaming, people: pa.Table, limit: float) -> NDArray[np.bool_]:
    """The same where the origin has not seen the new file, so that only the faces can tell."""
    if not (changed := set(filter(renaming.is_other_video, renaming.before))):
        return np.zeros(len(people), bool)
    is_named = pc.field("source_key").isin([key for _, key in changed])
    old, new = (
        read_lanes(dataset, rows.filter(is_named)["part"].unique().to_pylist(), skip_damaged=True)
        for dataset, rows in ((renaming.earlier, renaming.old), (renaming.dataset, renaming.new))
    )
    faces = defaultdict(list)
    staying = set()
    for source, face in zip(_list_sources(new.rows), new.embeddings.astype(np.float32), strict=True):
        faces[source].append(face)
    for lane, source, face in zip(
        old.rows["lane_id"].to_pylist(), _list_sources(old.rows), old.embeddings, strict=True
    ):
        if source in changed and any(
            len(each) == len(face) and np.linalg.norm(each - face) <= limit for each in faces[source]
        ):
            staying.add(lane)
    lanes = zip(people["lane_id"].to_pylist(), _list_sources(people), strict=True)
    return np.array([source in changed and lane not in staying for lane, source in lanes], bool)


def _list_sources(rows: pa.Table) -> Iterator[SourceName]:
    return zip(rows["dataset"].to_pylist(), rows["source_key"].to_pylist(), strict=True)


def _find_replaced(root: Path, people: pa.Table) -> NDArray[np.bool_]:
    replaced = read_replaced(root)
    if not (is_replaced := replaced.is_replaced(people)).any():
        return is_replaced
    texts = (people[name].cast(pa.large_string()) for name in _SEEN)
    seen = pc.binary_join_element_wise(*texts, pa.scalar("\0", pa.large_string()))
    stays = pc.or_(pc.is_in(seen, seen.filter(~is_replaced)), pc.is_in(people["clip_id"], replaced.unlisted_ids))
    return np.asarray(pc.and_not(is_replaced, stays), bool)
