"""Which samples must be on one side when people are held out of a dataset that has ``people.parquet``.

Tracks are tied if they have one person or name, or are copies. Tracks without a person are tied to the others without one in
their source, or in their ``person_group``. Doubts are weaker: a track may show another person, or it has no person and so
may show anybody in its source. They are followed from the strongest on, as long as enough is left to hold out.
"""

from dataclasses import dataclass
from pathlib import Path

import numpy as np
import numpy.typing as npt
import pyarrow as pa
import pyarrow.compute as pc
import scipy

from faceloom.shards._format.nulls import null_unless, null_where
from faceloom.shards._format.people import read_people
from faceloom.shards._format.signatures import gathered
from faceloom.shards._format.tracks import track_of
from faceloom.shards._matching.copies import find_links
from faceloom.shards.relations import codes_of, find_relations, related

_Numbers = npt.NDArray[np.int64]
_ENOUGH = 0.5
"""Of the share to hold out, so much must stay outside every group that doubts join."""


@dataclass(frozen=True)
class Sides:
    """For each of N samples, its ``group``, and whether its lane is ``chosen``. ``doubts[M, 2]`` are pairs of groups."""

    group: _Numbers
    chosen: npt.NDArray[np.bool_]
    doubts: _Numbers

    def doubts_across(self, held: npt.NDArray[np.bool_]) -> int:
        """How many doubts lie between the samples that are ``held`` out and the others."""
        inside = np.isin(self.doubts, self.group[held])
        return int(np.count_nonzero(inside[:, 0] != inside[:, 1]))


def sides_of(root: Path, rows: pa.Table, share: float) -> Sides:
    """The groups of these ``rows`` of the ledger of ``root``, of which about ``share`` are to be held out."""
    _, first, track = np.unique(codes_of(pa.chunked_array([track_of(rows)])), return_index=True, return_inverse=True)
    tracks, people = rows.take(first), read_people(root, ["track", "person", "person_name", "may_be", "chosen"])
    everybody = pc.all(people["chosen"], min_count=0)  # after a choice, a sample without a person is left out
    people = people.take(pc.index_in(track_of(tracks), people["track"].combine_chunks()))
    source = _within_dataset(tracks, "duplicate_of", "source_key")
    tied = _tied(root, tracks, people, source)
    chosen = np.asarray(people["chosen"].fill_null(everybody).to_numpy(), bool)[track]
    samples = np.bincount(track)
    doubts = _doubts(tied, samples, people, codes_of(source))
    sizes = np.bincount(tied[track], chosen)
    group = _joined(sizes, doubts, most=(1 - _ENOUGH * share) * sizes.sum())
    return Sides(group[tied[track]], chosen, group[doubts])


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

    count, ids = len(tracks), track_of(tracks)
    names = _within_dataset(tracks, "person_id"), people["person_name"]
    kinds = [
        [people["person"]],
        [without_person(source)],
        [*names, without_person(_within_dataset(tracks, "may_show"))],
    ]
    if (relations := find_relations(root)) is not None:
        kinds.append([without_person(related(pa.table({"clip_id": ids}), relations)["person_group"])])
    with gathered([root], [ids]) as (signatures, order):
        links = find_links(signatures, codes_of(_within_dataset(tracks, "source_key"))[order])
    edges = [order[np.array([(link.a, link.b) for link in links], np.int64).reshape(-1, 2)]]
    for columns in kinds:
        codes = codes_of(pa.chunked_array([column.combine_chunks() for column in columns]))
        _, first, value = np.unique(codes, return_index=True, return_inverse=True)
        edges.append(np.column_stack([np.arange(len(codes)), first[value]]) % count)
    a, b = np.concatenate(edges).T
    graph = scipy.sparse.coo_array((np.ones(len(a), bool), (a, b)), (count, count))
    return np.asarray(scipy.sparse.csgraph.connected_components(graph, directed=False)[1], np.int64)


def _doubts(tied: _Numbers, samples: _Numbers, people: pa.Table, source: _Numbers) -> _Numbers:
    """Pairs ``[M, 2]`` of ``tied`` groups that may be one person; first those in which most of a group is in doubt."""
    may_be, person = people["may_be"].combine_chunks(), people["person"].combine_chunks()
    other = pc.index_in(pc.list_flatten(may_be), person)
    track = pc.list_parent_indices(may_be).filter(other.is_valid()).to_numpy()
    pairs = [np.column_stack([tied[track], tied[other.drop_null().to_numpy()], samples[track]])]
    # All tracks without a person in a source are tied, so one of them stands for the others.
    unknown = person.is_null().to_numpy(zero_copy_only=False)
    stands_for = np.full(source.max() + 1, -1)
    stands_for[source[unknown]] = tied[unknown]
    beside = ~unknown & (stands_for[source] >= 0)
    pairs.append(np.column_stack([stands_for[source[beside]], tied[beside], np.zeros(beside.sum(), np.int64)]))
    found = np.concatenate(pairs)
    found = found[found[:, 0] != found[:, 1]]
    directed, at = np.unique(found[:, :2], axis=0, return_inverse=True)
    strength = np.bincount(at.ravel(), found[:, 2], len(directed)) / np.bincount(tied, samples)[directed[:, 0]]
    ordered = np.sort(directed[np.argsort(-strength, kind="stable")], axis=1)
    return np.asarray(ordered[np.sort(np.unique(ordered, axis=0, return_index=True)[1])], np.int64)


def _joined(sizes: np.ndarray, doubts: _Numbers, most: float) -> _Numbers:
    """The new number of each group, after following those ``doubts`` that keep every group below ``most``."""
    groups, sizes = scipy.cluster.hierarchy.DisjointSet(range(len(sizes))), sizes.copy()
    for a, b in doubts.tolist():
        if not groups.connected(a, b) and (size := sizes[groups[a]] + sizes[groups[b]]) < most:
            groups.merge(a, b)
            sizes[groups[a]] = size
    return np.array([groups[number] for number in range(len(sizes))], np.int64)
