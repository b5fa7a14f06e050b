"""Finds the alignments of a large dataset in four rounds of tasks, which read each stripe of blocks at most three times.

1. Each stripe sends its looks to partitions, by one half of their hash.
2. Each partition finds the tracks that meet a look of a later stripe.
3. Each stripe sends those tracks there, as guests.
4. Each stripe compares its tracks with each other and with its guests.

Tracks without a common look are never aligned, so the result is that of comparing all with all.
"""

from collections.abc import Iterable, Iterator, Sequence
from dataclasses import dataclass
from pathlib import Path

import numpy as np
import pyarrow as pa

from faceloom.managing._copies.copies import (
    _HALF_HASH_BITS,
    Ints,
    _iter_near_pairs,
    _select_portion,
    find_alignments,
    to_array,
)
from faceloom.managing._copies.exchange import (
    AddressedTables,
    Parcel,
    partition_by_receiver,
    receive_parcels,
    send_parcels,
)
from faceloom.managing._copies.recurrences import mark_recurring
from faceloom.managing._copies.tracks import SOURCE_COLUMNS, factorize_sources, join_signatures, read_tracks
from faceloom.runtime._tasks import map_tasks
from faceloom.shards._format.catalogue import Catalogue

_SIGNATURE = ["looks", "faces", "motion"]
_MIXER = np.uint64(0x9E3779B97F4A7C15)
"""The bits of a hash are biased. Those in the middle of this multiple are not."""
_LEAST_GUESTS = 20_000
"""So many are compared at once, or as many as the stripe has tracks, because these are sorted each time."""

_Job = tuple[int, list[Parcel]]


@dataclass(frozen=True)
class StripedSearch:
    """The ``parts`` of S stripes, whose first tracks are ``starts[S]``. The first ``old`` were compared with each other."""

    root: Path
    catalogue: Catalogue
    parts: Sequence[range]
    starts: Ints
    old: int
    replays: bool = False

    def find(self) -> Iterator[Ints]:
        """For each new stripe, its alignments ``[N, 4]`` with itself and all before it. The caller removes the parcels."""
        stripes = range(len(self.parts))
        guests = {}
        if len(stripes) > max(1, self.old):
            looks = send_parcels(self.root, self._send_looks, stripes, "stripe")
            wanted = send_parcels(self.root, self._find_guests, list(looks.values()), "partition")
            guests = send_parcels(self.root, self._send_guests, sorted(wanted.items()), "stripe")
        return map_tasks(self._compare, [(each, guests.get(each, [])) for each in stripes[self.old :]], "comparison")

    def _send_looks(self, stripe: int) -> AddressedTables:
        signatures = join_signatures(read_tracks(self.catalogue, _SIGNATURE, self.parts[stripe]))
        for half in (0, 1):
            codes, looks = _select_portion(signatures, half, 0, max(1, len(signatures.faces)))
            tracks = self.starts[stripe] + np.searchsorted(signatures.starts, looks, "right") - 1
            partitions = ((codes >> _HALF_HASH_BITS) * _MIXER >> _HALF_HASH_BITS).astype(np.int64) % (
                len(self.parts) // 2
            ) * 2 + half
            yield from partition_by_receiver(pa.table({"code": codes, "track": tracks.astype(np.uint32)}), partitions)

    def _find_guests(self, parcels: list[Parcel]) -> AddressedTables:
        codes, tracks = map(np.asarray, pa.concat_tables(receive_parcels(self.root, parcels)).columns)
        stripes = self._locate(tracks)
        count = len(self.parts)
        # Among the looks that agree in one half, those of earlier stripes come later.
        keys = codes >> _HALF_HASH_BITS << _HALF_HASH_BITS | (count - stripes).astype(np.uint64)
        order = np.argsort(keys)
        keys = keys[order]
        codes = codes[order]
        tracks = tracks[order]
        stripes = stripes[order]
        first = np.flatnonzero(stripes >= self.old)
        visits = [np.zeros(0, np.int64)]
        waiting = 0
        for host, guest in _iter_near_pairs(codes, first, keys.searchsorted(keys[first], "right")):
            visits.append(tracks[guest].astype(np.int64) * count + stripes[host])
            if (waiting := waiting + len(guest)) > len(codes):  # a common face meets the same stripe again and again
                visits = [np.unique(np.concatenate(visits))]
                waiting = 0
        guests, hosts = np.divmod(np.unique(np.concatenate(visits)), count)
        wanted = pa.table({"track": guests.astype(np.uint32), "host": hosts.astype(np.uint16)})
        return partition_by_receiver(wanted, self._locate(guests))

    def _send_guests(self, job: _Job) -> AddressedTables:
        stripe, parcels = job
        tracks = self._read(stripe)
        wanted = np.zeros((len(self.parts), len(tracks)), bool)
        for each in receive_parcels(self.root, parcels):
            wanted[each["host"].to_numpy(), each["track"].to_numpy() - self.starts[stripe]] = True
        return ((host, tracks.filter(own)) for host, own in enumerate(wanted) if own.any())

    def _compare(self, job: _Job) -> Ints:
        stripe, parcels = job
        own = self._read(stripe)
        groups = _gather(receive_parcels(self.root, parcels), max(_LEAST_GUESTS, len(own)))
        return np.concatenate(
            [_align([], own, self.replays), *(_align(guests, own, self.replays) for guests in groups)]
        )

    def _read(self, stripe: int) -> pa.Table:
        columns = [*SOURCE_COLUMNS, *_SIGNATURE, *("start_s", "samples") * self.replays]
        tracks = read_tracks(self.catalogue, columns, self.parts[stripe])
        return tracks.append_column("number", [self.starts[stripe] + np.arange(len(tracks))])

    def _locate(self, tracks: Ints) -> Ints:
        return self.starts.searchsorted(tracks, "right") - 1


def _gather(tables: Iterable[pa.Table], rows: int) -> Iterator[list[pa.Table]]:
    some = []
    for table in tables:
        some.append(table)
        if sum(map(len, some)) >= rows:
            yield some
            some = []
    if some:
        yield some


def _align(guests: Sequence[pa.Table], own: pa.Table, replays: bool) -> Ints:
    """The alignments between ``guests`` and the later tracks ``own``; without guests, those among ``own``."""
    tracks = pa.concat_tables([*guests, own])
    ours = np.arange(len(tracks)) >= len(tracks) - len(own) if guests else None
    sources = factorize_sources(tracks)
    found = to_array(find_alignments(join_signatures(tracks), sources, ours, pairwise=True))
    if replays:
        shared = sources if ours is None else np.intersect1d(sources[ours], sources[~ours])
        rows = np.flatnonzero(np.isin(sources, shared))
        marks = mark_recurring(tracks.take(rows))
        marks[:, :2] = rows[marks[:, :2]]
        found = np.concatenate([found, marks])
    found[:, :2] = tracks["number"].to_numpy()[found[:, :2]]
    return found
