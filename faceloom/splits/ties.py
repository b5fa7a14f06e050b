"""Find which samples must be on the same side when people are held out of a dataset that has ``people.parquet``.

Tracks are *tied* into one group if they have the same person or name, or are copies. A track without a person is tied
to the other such tracks in its source, or in its ``person_group`` from ``faceloom copies``.

A *doubt* is weaker than a tie: a track may show another person, or it has no person and so may show anybody in its
source. Doubts do not join groups, because they form chains: among many people, they would connect all typical faces.

In ``people.parquet``, ``person`` is the id that face recognition has given to a track, and ``may_be`` lists the other
people whom it may show. ``chosen`` says whether the user wants to train on that person. In the ledger, ``person_id`` is
the name from the manifest, and ``may_show`` a name that may not belong to this face. ``duplicate_of`` names an earlier
source with the same bytes. ``codes_of`` numbers equal values alike, and gives each null a number of its own.
"""

from dataclasses import dataclass
from pathlib import Path

import numpy as np
import numpy.typing as npt
import pyarrow as pa
import pyarrow.compute as pc

from faceloom.array_types import Ints
from faceloom.arrow.nulls import null_unless, null_where
from faceloom.duplicates.components import label_components
from faceloom.duplicates.copies import find_links
from faceloom.duplicates.groups import codes_of, find_relations
from faceloom.shards.format.tracks import get_track_ids
from faceloom.shards.side_tables.people import read_people
from faceloom.shards.side_tables.relations import add_relation_columns
from faceloom.shards.side_tables.signatures import gather_signatures


@dataclass(frozen=True)
class IdentityGroups:
    """The grouping of ``N`` samples by person.

    Attributes:
        group: The group of each sample, numbered from 0.
        person: The person id of each sample, or null.
        chosen: A mask of the samples whose person is chosen for training.
        doubts: Pairs of groups that may be the same person, ``[M, 2]``.
    """

    group: Ints
    person: pa.Array
    chosen: npt.NDArray[np.bool_]
    doubts: Ints


@dataclass(frozen=True)
class FootageGroups:
    """The grouping of ``N`` samples by footage. Each array has one number per sample, counting from 0.

    Attributes:
        source: Equal for the samples of one source.
        copies: Equal for the samples of one track and of its copies.
        group: Equal for the samples of all sources that are connected by copies.
    """

    source: Ints
    copies: Ints
    group: Ints


def name_original_sources(rows: pa.Table) -> pa.ChunkedArray:
    """Return the source of each ledger row as ``dataset/source_key``. A duplicate file gets the name of its original."""
    return qualify_with_dataset(rows, "duplicate_of", "source_key")


def find_footage_groups(root: Path, rows: pa.Table) -> FootageGroups:
    """Group the ledger ``rows`` of the dataset ``root`` by source and by copied footage, whomever they show."""
    _, first_rows, track_of_row = np.unique(
        codes_of(pa.chunked_array([get_track_ids(rows)])), return_index=True, return_inverse=True
    )
    links = _link_copies(root, rows.take(first_rows))
    source = codes_of(name_original_sources(rows))
    linked_sources = source[first_rows[links]]
    return FootageGroups(
        source,
        label_components(links[:, 0], links[:, 1], len(first_rows))[track_of_row],
        label_components(linked_sources[:, 0], linked_sources[:, 1], int(source.max()) + 1)[source],
    )


def find_identity_groups(root: Path, rows: pa.Table) -> IdentityGroups:
    """Group the ledger ``rows`` of the dataset ``root`` by person, and find the groups that may be the same person."""
    _, first_rows, track_of_row = np.unique(
        codes_of(pa.chunked_array([get_track_ids(rows)])), return_index=True, return_inverse=True
    )
    tracks = rows.take(first_rows)
    people = read_people(root, ["track", "person", "person_name", "may_be", "chosen"])
    # Once some people have been chosen, a sample without a person is left out.
    is_everybody_chosen = pc.all(people["chosen"], min_count=0)
    people = people.take(pc.index_in(get_track_ids(tracks), people["track"].combine_chunks()))
    source = name_original_sources(tracks)
    group_of_track = _group_tied_tracks(root, tracks, people, source)
    is_chosen = np.asarray(people["chosen"].fill_null(is_everybody_chosen).to_numpy(), bool)[track_of_row]
    return IdentityGroups(
        group_of_track[track_of_row],
        people["person"].combine_chunks().take(track_of_row),
        is_chosen,
        _find_doubtful_pairs(group_of_track, people, codes_of(source)),
    )


def qualify_with_dataset(tracks: pa.Table, *columns: str) -> pa.ChunkedArray:
    """Return, for each row, ``dataset/value`` with the first non-empty value in ``columns``, or null if there is none.

    Columns that an older ledger lacks are skipped.
    """
    values = pa.chunked_array([pa.nulls(len(tracks), pa.string())])
    for name in columns:
        if name in tracks.column_names:
            values = pc.coalesce(values, null_where(pc.equal(tracks[name], ""), tracks[name]))
    return pc.binary_join_element_wise(tracks["dataset"], values, "/")


def _group_tied_tracks(root: Path, tracks: pa.Table, people: pa.Table, source: pa.ChunkedArray) -> Ints:
    """Return a group number for each track, counting from 0, that is equal for tied tracks.

    Args:
        people: The row of ``people.parquet`` for each track, with nulls if it has none.
        source: The name of each track's source.
    """

    def without_person(values: pa.ChunkedArray) -> pa.ChunkedArray:
        return null_unless(people["person"].is_null(), values)

    num_tracks = len(tracks)
    track_ids = get_track_ids(tracks)
    names = qualify_with_dataset(tracks, "person_id"), people["person_name"]
    tie_columns = [
        [people["person"]],
        [without_person(source)],
        [*names, without_person(qualify_with_dataset(tracks, "may_show"))],
    ]
    if (relations := find_relations(root)) is not None:
        tie_columns.append(
            [without_person(add_relation_columns(pa.table({"clip_id": track_ids}), relations)["person_group"])]
        )

    # Within each list of columns, connect every track to the first track that has the same value. The columns are
    # concatenated, so a position modulo the number of tracks is its track.
    edges = [_link_copies(root, tracks)]
    for columns in tie_columns:
        codes = codes_of(pa.chunked_array([column.combine_chunks() for column in columns]))
        _, first_positions, value_indices = np.unique(codes, return_index=True, return_inverse=True)
        edges.append(np.column_stack([np.arange(len(codes)), first_positions[value_indices]]) % num_tracks)
    a, b = np.concatenate(edges).T
    return label_components(a, b, num_tracks)


def _link_copies(root: Path, tracks: pa.Table) -> Ints:
    """Return the pairs of indices of the ``tracks`` that show the same footage, ``[M, 2]``."""
    # Signatures are fingerprints of the footage, and ``order`` maps their numbers back to rows of ``tracks``. Tracks of
    # one source are not compared.
    with gather_signatures([root], [get_track_ids(tracks)]) as (signatures, order):
        links = find_links(signatures, codes_of(qualify_with_dataset(tracks, "source_key"))[order])
    return order[np.array([(link.a, link.b) for link in links], np.int64).reshape(-1, 2)]


def _find_doubtful_pairs(group_of_track: Ints, people: pa.Table, source: Ints) -> Ints:
    """Return the distinct pairs of groups that may be the same person, ``[M, 2]``.

    Args:
        people: The row of ``people.parquet`` for each track, with nulls if it has none.
        source: The source number of each track.
    """
    # Pair each track's group with that of the first track of each person whom it may show.
    may_be = people["may_be"].combine_chunks()
    person = people["person"].combine_chunks()
    lookalike_track = pc.index_in(pc.list_flatten(may_be), person)
    track = pc.list_parent_indices(may_be).filter(lookalike_track.is_valid()).to_numpy()
    pairs = [np.column_stack([group_of_track[track], group_of_track[lookalike_track.drop_null().to_numpy()]])]
    # A track without a person may show anybody in its source. All such tracks of a source are tied, so one stands for
    # the others.
    has_no_person = person.is_null().to_numpy(zero_copy_only=False)
    unknown_group_by_source = np.full(source.max() + 1, -1)
    unknown_group_by_source[source[has_no_person]] = group_of_track[has_no_person]
    shares_source_with_unknown = ~has_no_person & (unknown_group_by_source[source] >= 0)
    pairs.append(
        np.column_stack(
            [unknown_group_by_source[source[shares_source_with_unknown]], group_of_track[shares_source_with_unknown]]
        )
    )
    all_pairs = np.concatenate(pairs)
    return np.asarray(np.unique(np.sort(all_pairs[all_pairs[:, 0] != all_pairs[:, 1]]), axis=0), np.int64)
