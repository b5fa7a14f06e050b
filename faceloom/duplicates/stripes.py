"""Find the copies in a large dataset with four rounds of parallel tasks, which read each stripe at most three times.

A *stripe* is a run of consecutive blocks. Two looks *meet* if their hashes are nearly equal. Tasks send each other
tables as *parcels*.

1. Each stripe sends its looks to partitions, which are chosen by one half of the hash.
2. Each partition finds the tracks that meet a look of a later stripe.
3. Each stripe sends those tracks to that later stripe, the *host*, as its *guests*.
4. Each stripe compares its tracks with each other and with its guests.

A look's *code* is its 64-bit hash, or that of its mirror image, with one of the two halves in the high bits. Looks meet
only if that half is equal. An array of alignments has the columns: two tracks, whether one is mirrored, and the offset.

Tracks whose looks do not meet are never aligned, so the result is the same as that of comparing all pairs.
"""

from collections.abc import Iterable, Iterator, Sequence
from dataclasses import dataclass
from itertools import chain
from pathlib import Path

import numpy as np
import numpy.typing as npt
import pyarrow as pa

from faceloom.array_types import Ints
from faceloom.duplicates.copies import HALF_HASH_BITS, iter_near_pairs, select_portion
from faceloom.duplicates.exchange import (
    AddressedTables,
    Parcel,
    partition_by_receiver,
    receive_parcels,
    send_parcels,
)
from faceloom.duplicates.recurrences import mark_recurring
from faceloom.duplicates.tracks import SOURCE_COLUMNS, factorize_sources, join_signatures, read_tracks
from faceloom.duplicates.useful_pairs import align_useful_pairs, mask_sampled
from faceloom.runtime.tasks import map_tasks
from faceloom.shards.catalogue.tables import Catalogue

_SIGNATURE_COLUMNS = ["looks", "faces", "motion", "samples"]
_HASH_MULTIPLIER = np.uint64(0x9E3779B97F4A7C15)
"""The bits of a face hash are biased, but the middle bits of its product with this number are not. They select the
partition.
"""
_MIN_GUESTS = 20_000
"""How many guests are collected for one comparison. If the host has more tracks, that number is used, because these are
sorted each time.
"""

_Codes = npt.NDArray[np.uint64]
_StripeJob = tuple[int, list[Parcel]]
"""The index of a stripe, and the parcels that were sent to it."""


@dataclass(frozen=True)
class StripedSearch:
    """The search for copies in a dataset that is divided into ``S`` stripes.

    Attributes:
        catalogue: The cache of per-block tables from which the tracks are read.
        blocks: The blocks of each stripe.
        starts: The number of each stripe's first track, ``[S]``.
        num_searched_stripes: The number of leading stripes that an earlier run has already compared with each other.
        replays: Whether to find footage that recurs within one source, too.
    """

    root: Path
    catalogue: Catalogue
    blocks: Sequence[range]
    starts: Ints
    num_searched_stripes: int
    replays: bool = False

    def find(self) -> Iterator[Ints]:
        """Return, for each new stripe, its alignments ``[N, 4]`` with itself and with all earlier stripes. The caller
        must remove the parcels.
        """
        stripes = range(len(self.blocks))
        guests = {}

        # There are no guests if there is only one stripe, or no new one.
        if len(stripes) > max(1, self.num_searched_stripes):
            looks = send_parcels(self.root, self._send_looks, stripes, "stripe")
            guest_requests = send_parcels(self.root, self._find_guests, list(looks.values()), "partition")
            guests = send_parcels(self.root, self._send_guests, sorted(guest_requests.items()), "stripe")
        return map_tasks(
            self._compare,
            [(stripe, guests.get(stripe, [])) for stripe in stripes[self.num_searched_stripes :]],
            "comparison",
        )

    def _send_looks(self, stripe: int) -> AddressedTables:
        """Run round 1: yield the hash codes and track numbers of a stripe's looks, divided into partitions."""
        rows = read_tracks(self.catalogue, _SIGNATURE_COLUMNS, self.blocks[stripe])
        signatures = join_signatures(rows)
        is_sampled = mask_sampled(rows)
        for half in (0, 1):
            # Ask for portion 0 of a size that holds all looks. This skips only those without a face, and repeats of the
            # previous hash.
            codes, looks = select_portion(signatures, half, 0, max(1, len(signatures.faces)))
            tracks = np.searchsorted(signatures.starts, looks, "right") - 1
            numbers = (self.starts[stripe] + tracks).astype(np.uint32)

            # Each half of the hash has its own partitions: the even or the odd ones.
            partitions = ((codes >> HALF_HASH_BITS) * _HASH_MULTIPLIER >> HALF_HASH_BITS).astype(np.int64) % (
                len(self.blocks) // 2
            ) * 2 + half
            yield from partition_by_receiver(
                pa.table({"code": codes, "track": numbers, "is_sampled": is_sampled[tracks]}), partitions
            )

    def _find_guests(self, parcels: list[Parcel]) -> AddressedTables:
        """Run round 2: find the pairs of a guest track and its host stripe in one partition, and address each to the
        guest's own stripe.
        """
        codes, tracks, is_sampled = map(np.asarray, pa.concat_tables(receive_parcels(self.root, parcels)).columns)
        stripes = self._find_stripes(tracks)
        num_stripes = len(self.blocks)
        # Among the looks that agree in one half, sort those of earlier stripes last, so that a look's possible guests
        # follow it.
        keys = codes >> HALF_HASH_BITS << HALF_HASH_BITS | (num_stripes - stripes).astype(np.uint64)
        order = np.argsort(keys)
        keys = keys[order]
        codes = codes[order]
        tracks = tracks[order]
        stripes = stripes[order]
        is_sampled = is_sampled[order]
        is_new = stripes >= self.num_searched_stripes
        visits = [np.zeros(0, np.int64)]
        num_pending = 0

        # Compare each look of a new stripe with the looks of earlier stripes that share its half. A visit packs the
        # guest's track and the host's stripe into one number. One of the two tracks must have samples.
        meetings = chain(
            _iter_later_near_pairs(codes, keys, np.flatnonzero(is_new & is_sampled), np.arange(len(codes))),
            _iter_later_near_pairs(codes, keys, np.flatnonzero(is_new & ~is_sampled), np.flatnonzero(is_sampled)),
        )
        for host, guest in meetings:
            visits.append(tracks[guest].astype(np.int64) * num_stripes + stripes[host])
            # Remove duplicates from time to time, because a common face meets the same stripe again and again.
            if (num_pending := num_pending + len(guest)) > len(codes):
                visits = [np.unique(np.concatenate(visits))]
                num_pending = 0
        guests, hosts = np.divmod(np.unique(np.concatenate(visits)), num_stripes)
        guest_requests = pa.table({"track": guests.astype(np.uint32), "host": hosts.astype(np.uint16)})
        return partition_by_receiver(guest_requests, self._find_stripes(guests))

    def _send_guests(self, job: _StripeJob) -> AddressedTables:
        """Run round 3: return the requested tracks of one stripe, addressed to their hosts."""
        stripe, parcels = job
        tracks = self._read_stripe(stripe)
        is_requested = np.zeros((len(self.blocks), len(tracks)), bool)
        for requests in receive_parcels(self.root, parcels):
            is_requested[requests["host"].to_numpy(), requests["track"].to_numpy() - self.starts[stripe]] = True
        return ((host, tracks.filter(is_guest)) for host, is_guest in enumerate(is_requested) if is_guest.any())

    def _compare(self, job: _StripeJob) -> Ints:
        """Run round 4: return the alignments ``[N, 4]`` of a stripe's tracks with each other and with its guests."""
        stripe, parcels = job
        host_tracks = self._read_stripe(stripe)
        guest_batches = _batch_tables(receive_parcels(self.root, parcels), max(_MIN_GUESTS, len(host_tracks)))
        return np.concatenate(
            [
                _align_tracks([], host_tracks, self.replays),
                *(_align_tracks(guests, host_tracks, self.replays) for guests in guest_batches),
            ]
        )

    def _read_stripe(self, stripe: int) -> pa.Table:
        """Return the tracks of a stripe with their sources, their signatures, and their ``number`` in the dataset."""
        # Only the search for replays needs the tracks' start times.
        columns = [*SOURCE_COLUMNS, *_SIGNATURE_COLUMNS, *["start_s"] * self.replays]
        tracks = read_tracks(self.catalogue, columns, self.blocks[stripe])
        return tracks.append_column("number", [self.starts[stripe] + np.arange(len(tracks))])

    def _find_stripes(self, track_numbers: Ints) -> Ints:
        """Return the stripe of each track number."""
        return self.starts.searchsorted(track_numbers, "right") - 1


def _iter_later_near_pairs(codes: _Codes, keys: _Codes, hosts: Ints, guests: Ints) -> Iterator[Ints]:
    """Yield batches ``[2, n]`` of the indices of a host look and of a guest look that meets it and has a larger key.

    Args:
        keys: The sorted keys of all looks.
        hosts: The indices of the looks that may be hosts.
        guests: The ascending indices of those that may be guests.
    """
    looks = np.concatenate([hosts, guests])
    first_guests = len(hosts) + keys[guests].searchsorted(keys[hosts], "right")
    return (looks[pairs] for pairs in iter_near_pairs(codes[looks], np.arange(len(hosts)), first_guests))


def _batch_tables(tables: Iterable[pa.Table], min_rows: int) -> Iterator[list[pa.Table]]:
    """Yield lists of consecutive tables. Each list but the last has at least ``min_rows`` rows in total."""
    batch = []
    for table in tables:
        batch.append(table)
        if sum(map(len, batch)) >= min_rows:
            yield batch
            batch = []
    if batch:
        yield batch


def _align_tracks(guests: Sequence[pa.Table], host_tracks: pa.Table, replays: bool) -> Ints:
    """Return the alignments ``[N, 4]`` between guests and host tracks or, without guests, among the host tracks. They
    refer to tracks by ``number``.

    Args:
        replays: Also align with itself each track that repeats footage of its own source.
    """
    tracks = pa.concat_tables([*guests, host_tracks])
    is_host = np.arange(len(tracks)) >= len(tracks) - len(host_tracks) if guests else None

    # With `is_host`, only pairs of a guest and a host are compared. `pairwise` makes each pair's result independent of
    # the other tracks, and thus of the division into stripes.
    alignments = align_useful_pairs(tracks, is_host, pairwise=True)
    if replays:
        sources = factorize_sources(tracks)

        # With guests, search only the sources that have tracks on both sides. The others are covered by the call
        # without guests.
        shared_sources = sources if is_host is None else np.intersect1d(sources[is_host], sources[~is_host])
        rows = np.flatnonzero(np.isin(sources, shared_sources))
        marks = mark_recurring(tracks.take(rows))
        marks[:, :2] = rows[marks[:, :2]]
        alignments = np.concatenate([alignments, marks])
    alignments[:, :2] = tracks["number"].to_numpy()[alignments[:, :2]]
    return alignments
