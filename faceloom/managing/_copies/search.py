"""Searches a whole dataset for copies. No two blocks are compared twice.

A track's number is its position among the tracks of all blocks, so it stays when blocks are added.
"""

from collections.abc import Callable, Iterator, Mapping
from dataclasses import dataclass
from functools import partial
from pathlib import Path

import numpy as np
import pyarrow as pa

from faceloom._arrow.codes import factorize
from faceloom.fingerprint import fingerprint
from faceloom.managing._copies.copies import Alignment, Ints, find_alignments, to_array
from faceloom.managing._copies.exchange import (
    AddressedTables,
    Parcel,
    partition_by_receiver,
    receive_parcels,
    remove_parcels,
    send_parcels,
)
from faceloom.managing._copies.recurrences import mark_recurring
from faceloom.managing._copies.stripes import StripedSearch
from faceloom.managing._copies.tracks import (
    SCHEMA,
    SOURCE_COLUMNS,
    TRACKS_TABLE,
    add_frame_rates,
    factorize_sources,
    join_signatures,
    list_versions,
    name_sources,
    read_tracks,
)
from faceloom.runtime._tasks import map_tasks
from faceloom.shards._decisions.replaced import ReplacedRows
from faceloom.shards._format.catalogue import VOLUME_BLOCKS, Catalogue
from faceloom.shards._format.memos import read_memo, write_memo
from faceloom.shards._side_tables.sources import hash_texts
from faceloom.shards.dataset import DatasetRecord

_STRIPE = 20_000
"""A stripe ends with the volume in which it gets so many samples, or at three times as many."""
MAX_TASKS = 256
"""Beyond so many, stripes get larger. Each task of a round makes a request for each of the round before."""
_MEMO, _REVISION = "alignments", 1
"""Raise the revision when the search or the choice gives other results."""

_Work = Callable[[pa.Table, Ints], pa.Table]


@dataclass(frozen=True)
class CopySearchResult:
    """All ``alignments[N, 4]``. The first ``known`` tracks were searched when the dataset had checksum ``base``.

    A track that is aligned with itself repeats something of its own source.
    """

    alignments: Ints
    known: int = 0
    base: str | None = None


class CopySearch:
    """Of the complete dataset ``root``. The caller holds a lease. Everything raises :class:`UserError` for damage.

    ``tracks`` has ``part``, ``start_s``, ``looks`` and ``replaced`` of all, and hashes of their ``source`` and ``clip``.
    """

    def __init__(self, root: Path, record: DatasetRecord) -> None:
        self._root = root.absolute()
        self._checksum = record.checksum
        self._versions = list_versions(root, record)
        self._replays = bool(record.config.get("edits", {}).get("replays"))
        self._samples = {shard.part: shard.samples for shard in record.shards}
        # With this record, no task has to list a folder or to load the list of shards.
        self._catalogue = Catalogue(self._root, record.model_copy(update={"ledger": self._versions, "shards": ()}))
        self._catalogue.update([TRACKS_TABLE], map_tasks)
        self._parts = range(len(self._versions))
        self._whole: pa.Table | None = None
        catalogue = self._catalogue
        replaced = ReplacedRows(root, record)
        if sum(self._samples.values()) < _STRIPE:
            self._whole = read_tracks(catalogue, SCHEMA.names, self._parts)
            self.tracks = _outline(self._whole, replaced)
        else:
            columns = ["part", *SOURCE_COLUMNS, "clip_id", "start_s", "looks"]
            stripes = list(self._split_into_stripes(self._parts))
            read = map_tasks(
                lambda parts: _outline(read_tracks(catalogue, columns, parts), replaced), stripes, "stripe"
            )
            self.tracks = pa.concat_tables(read)
        self._starts = np.searchsorted(self.tracks["part"].to_numpy(), np.arange(len(self._parts) + 1))

    def find(self) -> CopySearchResult:
        """Compare the new tracks with all. A small dataset is searched as a whole."""
        if self._whole is not None:
            sources = factorize_sources(self._whole)
            found = to_array(find_alignments(join_signatures(self._whole), sources) if sources.any() else [])
            return CopySearchResult(np.concatenate([found, mark_recurring(self._whole)]) if self._replays else found)
        done, before = self._recall()
        old = list(self._split_into_stripes(self._parts[:done]))
        new = list(self._split_into_stripes(self._parts[done:]))
        starts = self._starts[[each.start for each in old + new]]
        remove_parcels(self._root)
        results = StripedSearch(self._root, self._catalogue, old + new, starts, len(old), self._replays).find()
        found = np.concatenate([before.alignments, *results])
        remove_parcels(self._root)
        found = found[np.lexsort((found[:, 1], found[:, 0]))]
        notes = {"blocks": str(len(self._parts)), "key": self._hash(len(self._parts)), "base": self._checksum}
        write_memo(self._root, _MEMO, pa.table(list(found.T), names=list(Alignment._fields)), notes)
        return CopySearchResult(found, before.known, before.base)

    def map_tracks(self, work: _Work, wanted: pa.Table, given: Mapping[int, Ints]) -> list[pa.Table]:
        """Call ``work`` in tasks, each with some whole tracks after :func:`add_frame_rates`, and with what it is ``given``.

        ``wanted`` has the ascending ``number`` of each track, and its ``task``. The tracks get all of its columns.
        """
        numbers = wanted["number"].to_numpy()
        if self._whole is not None:
            dealt = _deal(self._root, self._whole.take(numbers), wanted)
            return list(map_tasks(lambda job: work(*job), [(rows, given[task]) for task, rows in dealt], "group"))
        jobs = []
        for stripe in self._split_into_stripes(self._parts):
            ends = self._starts[[stripe.start, stripe.stop]]
            if len(own := np.arange(*numbers.searchsorted(ends))):
                jobs.append((stripe, numbers[own] - ends[0], wanted.take(own)))
        parcels = send_parcels(self._root, partial(_fetch, self._root, self._catalogue), jobs, "stripe")
        groups = [(parcels[task], given[task]) for task in sorted(parcels)]
        results = list(map_tasks(partial(_work_on, self._root, work), groups, "group"))
        remove_parcels(self._root)
        return results

    def _recall(self) -> tuple[int, CopySearchResult]:
        """How many blocks an earlier run has searched, if none has changed since, and what it found."""
        memo, notes = read_memo(self._root, _MEMO)
        done = int(notes["blocks"]) if notes.get("blocks", "").isdecimal() else 0
        if notes.get("key") != self._hash(done):
            return 0, CopySearchResult(to_array([]))
        return done, CopySearchResult(np.column_stack(memo.columns), int(self._starts[done]), notes.get("base"))

    def _hash(self, blocks: int) -> str:
        return fingerprint(
            revisions=[_REVISION, TRACKS_TABLE.revision], blocks=blocks, versions=self._versions[:blocks]
        )

    def _split_into_stripes(self, parts: range) -> Iterator[range]:
        start = parts.start
        samples = 0
        size = max(_STRIPE, sum(self._samples.get(part, 0) for part in parts) / MAX_TASKS)
        for part in parts:
            samples += self._samples.get(part, 0)
            if part == parts[-1] or samples >= size * (3 if (part + 1) % VOLUME_BLOCKS else 1):
                yield range(start, part + 1)
                start = part + 1
                samples = 0


def _outline(tracks: pa.Table, replaced: ReplacedRows) -> pa.Table:
    texts = {"source": name_sources(tracks), "clip": tracks["clip_id"]}
    hashes = {name: hash_texts(each.unique())[factorize(each)] for name, each in texts.items()}
    same = {name: tracks[name] for name in ("part", "start_s", "looks")}
    return pa.table({**same, **hashes, "replaced": replaced.is_replaced(tracks)})


def _fetch(root: Path, catalogue: Catalogue, job: tuple[range, Ints, pa.Table]) -> AddressedTables:
    parts, rows, wanted = job
    return _deal(root, read_tracks(catalogue, SCHEMA.names, parts).take(rows), wanted)


def _deal(root: Path, tracks: pa.Table, wanted: pa.Table) -> AddressedTables:
    for name in wanted.column_names:
        tracks = tracks.append_column(name, wanted[name])
    return partition_by_receiver(add_frame_rates(root, tracks), wanted["task"].to_numpy())


def _work_on(root: Path, work: _Work, job: tuple[list[Parcel], Ints]) -> pa.Table:
    return work(pa.concat_tables(receive_parcels(root, job[0])).combine_chunks(), job[1])
