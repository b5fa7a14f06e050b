"""Which samples must be on one side when people are held out of a dataset that has ``people.parquet``.

Tracks are tied if they have one person or name, or are copies. Tracks without a person are tied to the others without one in
their source, or in their ``person_group``. Doubts are weaker: a track may show another person, or it has no person and so
may show anybody in its source. They join nobody, because they chain: among many people, they connect all typical faces.
"""

from dataclasses import dataclass
from pathlib import Path

import numpy as np
import numpy.typing as npt
import pyarrow as pa
import pyarrow.compute as pc
import scipy

from faceloom._arrow.nulls import null_unless, null_where
from faceloom.managing._copies.copies import find_links
from faceloom.managing.relations import codes_of, find_relations
from faceloom.shards._format.tracks import get_track_ids
from faceloom.shards._side_tables.people import read_people
from faceloom.shards._side_tables.relations import related
from faceloom.shards._side_tables.signatures import gathered

_Numbers = npt.NDArray[np.int64]


@dataclass(frozen=True)
class IdentityGroups:
    """For each of N samples, its ``group``, its ``person`` or null, and whether its lane is ``chosen``.

    Groups are numbered from 0. ``doubts[M, 2]`` are pairs of them that may be one person.
    """

    group: _Numbers
    person: pa.Array
    chosen: npt.NDArray[np.bool_]
    doubts: _Numbers


@dataclass(frozen=True)
class FootageGroups:
    """Numbers from 0 for each of N samples: equal within a ``source``, among ``copies``, and in the ``group`` of both."""

    source: _Numbers
    copies: _Numbers
    group: _Numbers


def name_sources(rows: pa.Table) -> pa.ChunkedArray:
    """Name the source of each row of a ledger. Duplicates have one name."""
    return _within_dataset(rows, "duplicate_of", "source_key")


def find_footage_groups(root: Path, rows: pa.Table) -> FootageGroups:
    """Find which of these ``rows`` of the ledger of ``root`` share footage, whomever they show."""
    _, first, track = np.unique(
        codes_of(pa.chunked_array([get_track_ids(rows)])), return_index=True, return_inverse=True
    )
    links = _link_copies(root, rows.take(first))
    source = codes_of(name_sources(rows))
    return FootageGroups(
        source, _connect(links, len(first))[track], _connect(source[first[links]], source.max() + 1)[source]
    )


def find_identity_groups(root: Path, rows: pa.Table) -> IdentityGroups:
    """The groups of these ``rows`` of the ledger of ``root``."""
    _, first, track = np.unique(
        codes_of(pa.chunked_array([get_track_ids(rows)])), return_index=True, return_inverse=True
    )
    tracks = rows.take(first)
    people = read_people(root, ["track", "person", "person_name", "may_be", "chosen"])
    everybody = pc.all(people["chosen"], min_count=0)  # after a choice, a sample without a person is left out
    people = people.take(pc.index_in(get_track_ids(tracks), people["track"].combine_chunks()))
    source = name_sources(tracks)
    tied = _tied(root, tracks, people, source)
    chosen = np.asarray(people["chosen"].fill_null(everybody).to_numpy(), bool)[track]
    return IdentityGroups(
        tied[track], people["person"].combine_chunks().take(track), chosen, _doubts(tied, people, codes_of(source))
    )


def _within_dataset(tracks: pa.Table, *columns: str) -> pa.ChunkedArray:
    """The first of these ``columns`` that is not empty, after the dataset. Older ledgers lack some."""
    found = pa.chunked_array([pa.nulls(len(tracks), pa.string())])
    for name in columns:
        if name in tracks.column_names:
            found = pc.coalesce(found, null_where(pc.equal(tracks[name], ""), tracks[name]))
    return pc.binary_join_element_wise(tracks["dataset"], found, "/")


def _tied(root: Path, tracks: pa.Table, people: pa.Table, source: pa.ChunkedArray) -> _Numbers:
    """A number for each track, from 0, equal for those that are tied."""

    def without_person(values: pa.ChunkedArray) -> pa.ChunkedArray:
        return null_unless(people["person"].is_null(), values)

    count = len(tracks)
    ids = get_track_ids(tracks)
    names = _within_dataset(tracks, "person_id"), people["person_name"]
    kinds = [
        [people["person"]],
        [without_person(source)],
        [*names, without_person(_within_dataset(tracks, "may_show"))],
    ]
    if (relations := find_relations(root)) is not None:
        kinds.append([without_person(related(pa.table({"clip_id": ids}), relations)["person_group"])])
    edges = [_link_copies(root, tracks)]
    for columns in kinds:
        codes = codes_of(pa.chunked_array([column.combine_chunks() for column in columns]))
        _, first, value = np.unique(codes, return_index=True, return_inverse=True)
        edges.append(np.column_stack([np.arange(len(codes)), first[value]]) % count)
    return _connect(np.concatenate(edges), count)


def _link_copies(root: Path, tracks: pa.Table) -> _Numbers:
    """Pairs ``[M, 2]`` of ``tracks`` that show the same footage."""
    with gathered([root], [get_track_ids(tracks)]) as (signatures, order):
        links = find_links(signatures, codes_of(_within_dataset(tracks, "source_key"))[order])
    return order[np.array([(link.a, link.b) for link in links], np.int64).reshape(-1, 2)]


def _connect(edges: _Numbers, count: int) -> _Numbers:
    a, b = edges.T
    graph = scipy.sparse.coo_array((np.ones(len(a), bool), (a, b)), (count, count))
    return np.asarray(scipy.sparse.csgraph.connected_components(graph, directed=False)[1], np.int64)


def _doubts(tied: _Numbers, people: pa.Table, source: _Numbers) -> _Numbers:
    """Pairs ``[M, 2]`` of ``tied`` groups that may be one person, each once."""
    may_be = people["may_be"].combine_chunks()
    person = people["person"].combine_chunks()
    other = pc.index_in(pc.list_flatten(may_be), person)
    track = pc.list_parent_indices(may_be).filter(other.is_valid()).to_numpy()
    pairs = [np.column_stack([tied[track], tied[other.drop_null().to_numpy()]])]
    # All tracks without a person in a source are tied, so one of them stands for the others.
    unknown = person.is_null().to_numpy(zero_copy_only=False)
    stands_for = np.full(source.max() + 1, -1)
    stands_for[source[unknown]] = tied[unknown]
    beside = ~unknown & (stands_for[source] >= 0)
    pairs.append(np.column_stack([stands_for[source[beside]], tied[beside]]))
    found = np.concatenate(pairs)
    return np.asarray(np.unique(np.sort(found[found[:, 0] != found[:, 1]]), axis=0), np.int64)
