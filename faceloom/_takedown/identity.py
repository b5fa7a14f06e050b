"""Tells whether two datasets mean the same by a track. ``ledger`` has the rows of all of them.

The first track of a clip has the clip's id. So in another cut, or after a file was overwritten, one id may be somebody else.
A lane has the same name in every cut with the same census; for the rest, see :mod:`faceloom._takedown.other_cuts`.
"""

from collections.abc import Iterator

import numpy as np
import numpy.typing as npt
import pyarrow as pa

from faceloom._takedown.rows import join_columns, mask_same_id
from faceloom.shards._format.tracks import get_track_ids
from faceloom.shards._side_tables.receipts import SPARED, KeptOut, key_of

_Flags = npt.NDArray[np.bool_]
_TRAITS = ("file_checksum", "lane_start", "lane_name")
"""Two tracks with one id differ if both know one of these, and disagree. Older receipts lack the last."""


def find_track_id_collisions(ledger: pa.Table, rows: _Flags) -> _Flags:
    """The rows that have the track id of one of ``rows``, but are another track."""
    found = mask_same_id(get_track_ids(ledger), rows)
    near = _describe(ledger, found)
    chosen = rows[found]
    differs = np.zeros(len(near), bool)
    for trait in _TRAITS:
        knows = near[trait].is_valid().to_numpy()
        differs |= (
            knows
            & mask_same_id(near["track"], chosen & knows)
            & ~mask_same_id(join_columns(near, "track", trait), chosen)
        )
    found[found.copy()] = differs
    return found


def find_same_tracks(ledger: pa.Table, rows: _Flags) -> _Flags:
    """All rows of the tracks of ``rows``, in every dataset, whatever their ids are there."""
    found = mask_same_id(get_track_ids(ledger), rows) & ~find_track_id_collisions(ledger, rows)
    near = mask_same_id(ledger["lane_name"], found & ledger["lane_name"].is_valid().to_numpy())
    near[near.copy()] = mask_same_id(_name_shots(ledger.filter(near)), found[near])
    return found | near


def list_track_keys(ledger: pa.Table, rows: _Flags) -> Iterator[str]:
    """The keys by which :func:`find_taken_down` knows the tracks of ``rows`` in another dataset."""
    for row in _describe(ledger, rows).to_pylist():
        yield key_of("track", row["track"])
        for trait in filter(row.get, _TRAITS):
            yield from _make_trait_keys(row, trait)
    shots = _name_shots(ledger.filter(rows & ledger["lane_name"].is_valid().to_numpy()))
    yield from (key_of("shot", shot) for shot in shots.unique().to_pylist())


def find_taken_down(ledger: pa.Table, taken_down: KeptOut) -> _Flags:
    """The rows that were ``taken_down``, perhaps from another cut of their footage."""

    def differs(row: dict[str, str]) -> bool:
        keys = (_make_trait_keys(row, trait) for trait in filter(row.get, _TRAITS))
        return any(known in taken_down.keys and same not in taken_down.keys for known, same in keys)

    found = taken_down.rows(ledger)
    namesakes = found.copy()
    namesakes[found] = [differs(row) for row in _describe(ledger, found).to_pylist()]
    otherwise = KeptOut(frozenset(key for key in taken_down.keys if not key.startswith("track:")))
    found[namesakes] = otherwise.rows(ledger.filter(namesakes))
    return found | taken_down.among("shot", _name_shots(ledger)) if taken_down.knows("shot") else found


def spare_colliding_tracks(keys: frozenset[str], staying: pa.Table) -> frozenset[str]:
    """``keys`` for the receipt of a dataset in which these rows are ``staying``. Its readers know only their ids."""
    tracks = get_track_ids(staying).unique()
    spared = {key_of("track", track) for track in tracks.filter(KeptOut(keys).among("track", tracks)).to_pylist()}
    return keys - spared | {SPARED + key for key in spared}


def _describe(ledger: pa.Table, rows: _Flags) -> pa.Table:
    near = ledger.filter(rows)
    return near.select(list(_TRAITS)).append_column("track", get_track_ids(near))


def _make_trait_keys(row: dict[str, str], trait: str) -> tuple[str, str]:
    """One key says that the ``trait`` of this track is known, and one what it is."""
    return key_of("trait", f"{row['track']} {trait}"), key_of("trait", f"{row['track']} {trait} {row[trait]}")


def _name_shots(rows: pa.Table) -> pa.ChunkedArray:
    return join_columns(rows, "lane_name", "file_checksum")
