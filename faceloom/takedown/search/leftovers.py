"""Find what a dataset still knows of a removed source after the source's block was emptied.

A *takedown* removes footage or a person, and finds them by the *ledger*, the table of per-clip results. A *block* is a
group of clips that were committed together. ``verify --forget shards`` empties the damaged blocks, which deletes their
ledger rows. But their *lanes* (one face tracked through one shot) stay in ``people.parquet`` until the next build, so
that the people keep their ids. So do the single images that were cut from these lanes, the reviewers' decisions, and
the clips in exports. Here, such lanes are called *leftover*. A takedown that removes them also removes the rest.

A *key* is the hash of a name, by which a takedown's receipt keeps footage out of later builds.
"""

from collections.abc import Collection, Iterable, Sequence

import pyarrow as pa
import pyarrow.compute as pc

from faceloom.shards.side_tables.people import read_people
from faceloom.shards.side_tables.receipts import key_of
from faceloom.takedown.erasure.face_tracks import StoredLane
from faceloom.takedown.search.recognition import add_lane_names, to_stored_lanes
from faceloom.takedown.survey import TakedownSurvey


def read_leftover_lanes(survey: TakedownSurvey, ledger_parts: pa.ChunkedArray) -> list[StoredLane]:
    """Return the lanes of the blocks that have no ledger row. Nothing is read unless there is such a block.

    Args:
        ledger_parts: The block number of each of the dataset's ledger rows.
    """
    empty_parts = set(range(survey.record.manifest.blocks)).difference(ledger_parts.unique().to_pylist())
    if not empty_parts or survey.record.repacked:  # A repack has other blocks than those that its lanes name.
        return []
    people = read_people(survey.root)
    return to_stored_lanes(add_lane_names(people.filter(pc.field("part").isin(sorted(empty_parts)))))


def find_leftover_source(leftover_lanes: Iterable[StoredLane], name: str) -> str | None:
    """Return the ``DATASET/KEY`` of the source that ``--source name`` means, or None unless exactly one matches."""
    sources = {_name_source(lane) for lane in leftover_lanes if name in (lane.source_key, _name_source(lane))}
    return sources.pop() if len(sources) == 1 else None


def close_leftover_sources(leftover_lanes: Collection[StoredLane], removed_lanes: Sequence[StoredLane]) -> set[str]:
    """Return the keys that keep the next build from adding again a source from which a leftover lane is removed."""
    removed_names = {lane.name for lane in removed_lanes}
    return {key_of("closed", _name_source(lane)) for lane in leftover_lanes if lane.name in removed_names}


def choose_leftover_lanes(leftover_lanes: Iterable[StoredLane], keys: Collection[str]) -> list[StoredLane]:
    """Return the leftover lanes of the sources that lose anything, according to a takedown's ``keys``.

    All of a source's lanes go, because the rows that would tell the removed footage from the rest are lost.
    """
    kinds = ("source", "closed", "lost")
    return [lane for lane in leftover_lanes if any(key_of(kind, _name_source(lane)) in keys for kind in kinds)]


def _name_source(lane: StoredLane) -> str:
    """Return the name by which receipts know the source of a lane."""
    return f"{lane.dataset}/{lane.source_key}"
