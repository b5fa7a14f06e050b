"""Decide whether tracks in different datasets are the same, so that a takedown removes the right ones from each.

The first track of a manifest entry has the entry's id. So in another build, or after a file was overwritten, the same id
may mean somebody else. Such collisions are detected by comparing a few *traits* of the tracks.

Conversely, one track may have different ids. The name of its face track is the same in every build with the same census.
For builds with another census, see :mod:`faceloom.takedown.search.other_builds`.

The column ``lane_name`` holds that name, and ``lane_start`` the face track's number within the shot and its start time
in whole seconds. Both are null if a row's face track is unknown.
"""

from collections.abc import Iterator

import numpy as np
import pyarrow as pa

from faceloom.array_types import Flags
from faceloom.shards.format.tracks import get_track_ids
from faceloom.shards.side_tables.receipts import SPARED, TakedownKeys, key_of
from faceloom.takedown.rows import join_columns, mask_same_id

_TRAITS = ("file_checksum", "lane_start", "lane_name")
"""The columns that tell two tracks with one id apart. The tracks differ if both have a value for one of these, and the
values disagree. Older receipts lack the last trait.
"""


def find_track_id_collisions(ledger: pa.Table, rows: Flags) -> Flags:
    """Return a mask of the rows that have the track id of a row in the mask ``rows``, but belong to another track."""
    mask = mask_same_id(get_track_ids(ledger), rows)
    candidates = _select_traits(ledger, mask)
    is_chosen = rows[mask]
    differs = np.zeros(len(candidates), bool)

    # A row differs in a trait if it has a value, some chosen row with its track id has one too, and no such row has the
    # same.
    for trait in _TRAITS:
        has_trait = candidates[trait].is_valid().to_numpy()
        differs |= (
            has_trait
            & mask_same_id(candidates["track"], is_chosen & has_trait)
            & ~mask_same_id(join_columns(candidates, "track", trait), is_chosen)
        )
    mask[mask.copy()] = differs
    return mask


def find_same_tracks(ledger: pa.Table, rows: Flags) -> Flags:
    """Expand the mask ``rows`` to all rows of the same tracks, in every dataset, whatever their ids are there."""
    has_same_id = mask_same_id(get_track_ids(ledger), rows) & ~find_track_id_collisions(ledger, rows)

    # Add the rows with the same face track name, and then narrow these down to those that also have the same file
    # checksum.
    is_same_face_track = mask_same_id(ledger["lane_name"], has_same_id & ledger["lane_name"].is_valid().to_numpy())
    is_same_face_track[is_same_face_track.copy()] = mask_same_id(
        _make_face_track_file_names(ledger.filter(is_same_face_track)), has_same_id[is_same_face_track]
    )
    return has_same_id | is_same_face_track


def list_track_keys(ledger: pa.Table, rows: Flags) -> Iterator[str]:
    """Yield the keys by which :func:`find_taken_down` recognises the tracks of the mask ``rows`` in another dataset.

    The keys cover each track's id (kind ``track``), its traits (``trait``), and its face track's name together with its
    file's checksum (``shot``).
    """
    for row in _select_traits(ledger, rows).to_pylist():
        yield key_of("track", row["track"])
        for trait in filter(row.get, _TRAITS):
            yield from _make_trait_keys(row, trait)
    face_track_names = _make_face_track_file_names(ledger.filter(rows & ledger["lane_name"].is_valid().to_numpy()))
    yield from (key_of("shot", face_track_name) for face_track_name in face_track_names.unique().to_pylist())


def find_taken_down(ledger: pa.Table, taken_down: TakedownKeys) -> Flags:
    """Return a mask of the ledger rows that were taken down, perhaps from another build of their footage.

    A row that merely shares its id with a removed track is not included.
    """

    def has_other_traits(row: dict[str, str]) -> bool:
        """Return whether the keys record a trait for this row's track id, but with another value."""
        key_pairs = (_make_trait_keys(row, trait) for trait in filter(row.get, _TRAITS))
        return any(
            known_key in taken_down.keys and value_key not in taken_down.keys for known_key, value_key in key_pairs
        )

    is_taken_down = taken_down.rows(ledger)

    # A row whose traits differ from those of the removed track counts only if a key of another kind matches it.
    is_collision = is_taken_down.copy()
    is_collision[is_taken_down] = [has_other_traits(row) for row in _select_traits(ledger, is_taken_down).to_pylist()]
    non_track_keys = TakedownKeys(frozenset(key for key in taken_down.keys if not key.startswith("track:")))
    is_taken_down[is_collision] = non_track_keys.rows(ledger.filter(is_collision))
    return (
        is_taken_down | taken_down.among("shot", _make_face_track_file_names(ledger))
        if taken_down.knows("shot")
        else is_taken_down
    )


def spare_colliding_tracks(keys: frozenset[str], remaining_rows: pa.Table) -> frozenset[str]:
    """Return ``keys`` for the receipt of one dataset, with the track keys disabled that would match a row which stays
    there.

    The readers of a receipt compare only ids, and would otherwise bar those rows. A key is disabled by the prefix
    :data:`SPARED`.
    """
    tracks = get_track_ids(remaining_rows).unique()
    colliding_keys = {
        key_of("track", track) for track in tracks.filter(TakedownKeys(keys).among("track", tracks)).to_pylist()
    }
    return keys - colliding_keys | {SPARED + key for key in colliding_keys}


def _select_traits(ledger: pa.Table, rows: Flags) -> pa.Table:
    """Return the traits and the ``track`` id of the rows in the mask ``rows``."""
    selected_rows = ledger.filter(rows)
    return selected_rows.select(list(_TRAITS)).append_column("track", get_track_ids(selected_rows))


def _make_trait_keys(row: dict[str, str], trait: str) -> tuple[str, str]:
    """Return two keys: one says that ``trait`` is known for the row's track, and the other says which value it has."""
    return key_of("trait", f"{row['track']} {trait}"), key_of("trait", f"{row['track']} {trait} {row[trait]}")


def _make_face_track_file_names(rows: pa.Table) -> pa.ChunkedArray:
    """Return a string for each row that identifies its face track across builds, made of the face track's name and the
    file's checksum.
    """
    return join_columns(rows, "lane_name", "file_checksum")
