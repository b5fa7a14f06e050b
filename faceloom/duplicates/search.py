"""Search a whole dataset for copies, and remember the result if the dataset is large.

A small dataset is searched in one go. A large one is divided into *stripes*, which are runs of consecutive blocks, and
is searched by parallel tasks. Its result is stored as a *memo*, so that no two blocks are compared twice.

A small dataset is not treated as one stripe, because a stripe's tracks are read up to three times, and without a
catalogue reading takes longer than comparing. The striped search also breaks ties differently (``pairwise``), which
now and then gives another offset.

Terms:

- A track's *number* is its position among the tracks of all blocks, so it does not change when blocks are added.
- A *replay* is footage that recurs within one source. It is searched for only with the setting ``edits.replays``.
- A *parcel* is a table that one task sends to another, if necessary through a temporary file in the dataset.
"""

from collections.abc import Callable, Iterator, Mapping
from dataclasses import dataclass
from functools import partial
from pathlib import Path

import numpy as np
import pyarrow as pa

from faceloom.array_types import Ints
from faceloom.arrow.codes import factorize
from faceloom.duplicates.copies import Alignment, to_array
from faceloom.duplicates.exchange import (
    AddressedTables,
    Parcel,
    partition_by_receiver,
    receive_parcels,
    remove_parcels,
    send_parcels,
)
from faceloom.duplicates.recurrences import mark_recurring
from faceloom.duplicates.stripes import StripedSearch
from faceloom.duplicates.tracks import (
    SCHEMA,
    SOURCE_COLUMNS,
    TRACKS_TABLE,
    add_frame_rates,
    list_versions,
    name_track_sources,
    read_tracks,
)
from faceloom.duplicates.useful_pairs import align_useful_pairs
from faceloom.fingerprint import fingerprint
from faceloom.runtime.tasks import map_tasks
from faceloom.shards.catalogue.memos import read_memo, write_memo
from faceloom.shards.catalogue.tables import VOLUME_BLOCKS, Catalogue
from faceloom.shards.dataset import DatasetRecord
from faceloom.shards.decisions.replaced import ReplacedRows
from faceloom.shards.side_tables.sources import hash_texts

_SAMPLES_PER_STRIPE = 20_000
"""The target number of samples per stripe. A stripe ends with the volume in which it reaches this number, or at three
times as many. A dataset with fewer samples counts as small.
"""
_BYTES_PER_SAMPLE = 8192
"""How many bytes of a signature file count as one sample. This limits the stripes of footage that is mostly rejected."""
MAX_TASKS = 256
"""The number of tasks beyond which stripes get larger, because each task of a round makes a request for each task of
the round before.
"""
_MEMO_NAME = "alignments"
"""The name of the memo that stores the alignments."""
_REVISION = 1
"""Increase this when the search, or the choice of the best copies, changes to give other results."""

_TrackWork = Callable[[pa.Table, Ints], pa.Table]
"""A function of some tracks and of an array that belongs to their task."""


@dataclass(frozen=True)
class CopySearchResult:
    """The result of :meth:`CopySearch.find`.

    Attributes:
        alignments: All alignments, ``[N, 4]``, with the fields of :class:`Alignment` as columns. A track that is
            aligned with itself repeats footage of its own source.
        num_searched: The number of leading tracks that an earlier run has already searched.
        base: The dataset's checksum at that earlier run, or None if there was none.
    """

    alignments: Ints
    num_searched: int = 0
    base: str | None = None


class CopySearch:
    """The search for copies in the complete dataset ``root``. The caller must hold a lease (write lock) on it.

    The constructor and the methods raise :class:`UserError` if the dataset is damaged.

    Attributes:
        tracks: One row per track, with ``part``, ``start_s``, the number of ``looks``, whether a newer row has
            ``replaced`` it, and hashes of its ``source`` and its ``clip`` (manifest entry).
    """

    def __init__(self, root: Path, record: DatasetRecord) -> None:
        self._root = root.absolute()
        self._checksum = record.checksum
        self._versions = list_versions(root, record)
        """A string for each block that changes when its results or the size of its signature file do."""
        self._finds_replays = bool(record.config.get("edits", {}).get("replays"))
        self._samples = {shard.part: shard.samples for shard in record.shards}
        """The number of samples in each block, or the number that its signatures amount to if that is larger."""
        for block, version in enumerate(self._versions):
            num_bytes = int(version.partition(" ")[2] or 0)
            self._samples[block] = max(self._samples.get(block, 0), num_bytes // _BYTES_PER_SAMPLE)
        # The catalogue takes the record's `ledger` as the blocks' versions, by which it tells whether a cached table is
        # valid. With this record, no task has to list a folder or load the list of shards.
        self._catalogue = Catalogue(self._root, record.model_copy(update={"ledger": self._versions, "shards": ()}))
        self._catalogue.update([TRACKS_TABLE], map_tasks)
        self._blocks = range(len(self._versions))
        self._all_tracks: pa.Table | None = None
        """All tracks with their signatures if the dataset is small, and otherwise None."""
        catalogue = self._catalogue
        replaced = ReplacedRows(root, record)
        if sum(self._samples.values()) < _SAMPLES_PER_STRIPE:
            self._all_tracks = read_tracks(catalogue, SCHEMA.names, self._blocks)
            self.tracks = _summarise_tracks(self._all_tracks, replaced)
        else:
            columns = ["part", *SOURCE_COLUMNS, "clip_id", "start_s", "looks"]
            stripes = list(self._split_into_stripes(self._blocks))
            summaries = map_tasks(
                lambda blocks: _summarise_tracks(read_tracks(catalogue, columns, blocks), replaced), stripes, "stripe"
            )
            self.tracks = pa.concat_tables(summaries)
        self._block_starts = np.searchsorted(self.tracks["part"].to_numpy(), np.arange(len(self._blocks) + 1))
        """The number of the first track of each block, followed by the total number of tracks."""

    def find(self) -> CopySearchResult:
        """Return all alignments of the dataset.

        In a large dataset, only pairs with a new track are compared, and the memo is updated. A small dataset is
        searched as a whole.
        """
        if self._all_tracks is not None:
            alignments = align_useful_pairs(self._all_tracks)
            return CopySearchResult(
                np.concatenate([alignments, mark_recurring(self._all_tracks)]) if self._finds_replays else alignments
            )

        num_searched_blocks, earlier_result = self._load_earlier_search()
        old_stripes = list(self._split_into_stripes(self._blocks[:num_searched_blocks]))
        new_stripes = list(self._split_into_stripes(self._blocks[num_searched_blocks:]))
        stripe_starts = self._block_starts[[stripe.start for stripe in old_stripes + new_stripes]]
        remove_parcels(self._root)  # A killed run may have left some.
        results = StripedSearch(
            self._root, self._catalogue, old_stripes + new_stripes, stripe_starts, len(old_stripes), self._finds_replays
        ).find()
        alignments = np.concatenate([earlier_result.alignments, *results])
        remove_parcels(self._root)
        alignments = alignments[np.lexsort((alignments[:, 1], alignments[:, 0]))]

        # Store with the memo how many blocks it covers, a key of their content, and the checksum of the whole dataset,
        # which changes when videos are added or removed.
        notes = {
            "blocks": str(len(self._blocks)),
            "key": self._fingerprint_blocks(len(self._blocks)),
            "base": self._checksum,
        }
        write_memo(self._root, _MEMO_NAME, pa.table(list(alignments.T), names=list(Alignment._fields)), notes)
        return CopySearchResult(alignments, earlier_result.num_searched, earlier_result.base)

    def map_tracks(
        self, work: _TrackWork, requested_tracks: pa.Table, task_arguments: Mapping[int, Ints]
    ) -> list[pa.Table]:
        """Run ``work`` on groups of tracks in parallel tasks, and return its results in the order of the tasks.

        Args:
            work: Gets a task's tracks and its argument. The tracks have all stored columns, ``pictures_per_s``, and the
                columns of ``requested_tracks``.
            requested_tracks: The ``number`` of each track, in ascending order, and the ``task`` that it goes to.
            task_arguments: The second argument of ``work`` for each task.
        """
        numbers = requested_tracks["number"].to_numpy()
        if self._all_tracks is not None:
            tracks_by_task = _distribute_tracks(self._root, self._all_tracks.take(numbers), requested_tracks)
            return list(
                map_tasks(
                    lambda job: work(*job), [(rows, task_arguments[task]) for task, rows in tracks_by_task], "group"
                )
            )

        # In a large dataset, one round of tasks reads the stripes and sends each track to the task that needs it.
        jobs = []
        for stripe in self._split_into_stripes(self._blocks):
            track_bounds = self._block_starts[[stripe.start, stripe.stop]]
            if len(request_rows := np.arange(*numbers.searchsorted(track_bounds))):
                jobs.append((stripe, numbers[request_rows] - track_bounds[0], requested_tracks.take(request_rows)))
        parcels = send_parcels(self._root, partial(_fetch_stripe_tracks, self._root, self._catalogue), jobs, "stripe")
        groups = [(parcels[task], task_arguments[task]) for task in sorted(parcels)]
        results = list(map_tasks(partial(_run_track_work, self._root, work), groups, "group"))
        remove_parcels(self._root)
        return results

    def _load_earlier_search(self) -> tuple[int, CopySearchResult]:
        """Return how many blocks an earlier run has searched, and its result. Return 0 and an empty result if there is
        no valid memo.
        """
        memo, notes = read_memo(self._root, _MEMO_NAME)
        num_blocks = int(notes["blocks"]) if notes.get("blocks", "").isdecimal() else 0
        if notes.get("key") != self._fingerprint_blocks(num_blocks):
            return 0, CopySearchResult(to_array([]))
        return num_blocks, CopySearchResult(
            np.column_stack(memo.columns), int(self._block_starts[num_blocks]), notes.get("base")
        )

    def _fingerprint_blocks(self, num_blocks: int) -> str:
        """Return a key that changes if any of the first ``num_blocks`` blocks, or the revision of the search, changes."""
        return fingerprint(
            revisions=[_REVISION, TRACKS_TABLE.revision], blocks=num_blocks, versions=self._versions[:num_blocks]
        )

    def _split_into_stripes(self, blocks: range) -> Iterator[range]:
        """Yield the stripes of ``blocks`` as ranges of blocks, preferring to end them at the end of a volume."""
        start = blocks.start
        num_samples = 0
        target_samples = max(_SAMPLES_PER_STRIPE, sum(self._samples.get(block, 0) for block in blocks) / MAX_TASKS)
        for block in blocks:
            num_samples += self._samples.get(block, 0)
            if block == blocks[-1] or num_samples >= target_samples * (3 if (block + 1) % VOLUME_BLOCKS else 1):
                yield range(start, block + 1)
                start = block + 1
                num_samples = 0


def _summarise_tracks(tracks: pa.Table, replaced: ReplacedRows) -> pa.Table:
    """Return the few columns of ``tracks`` that ``CopySearch.tracks`` holds, with sources and entries reduced to hashes."""
    texts = {"source": name_track_sources(tracks), "clip": tracks["clip_id"]}
    hashes = {name: hash_texts(values.unique())[factorize(values)] for name, values in texts.items()}
    copied_columns = {name: tracks[name] for name in ("part", "start_s", "looks")}
    return pa.table({**copied_columns, **hashes, "replaced": replaced.is_replaced(tracks)})


def _fetch_stripe_tracks(root: Path, catalogue: Catalogue, job: tuple[range, Ints, pa.Table]) -> AddressedTables:
    """Read the requested tracks of one stripe, and divide them among their tasks.

    Args:
        job: The stripe's blocks, the positions of the tracks within the stripe, and the columns to add to them.
    """
    blocks, rows, requested_tracks = job
    return _distribute_tracks(root, read_tracks(catalogue, SCHEMA.names, blocks).take(rows), requested_tracks)


def _distribute_tracks(root: Path, tracks: pa.Table, requested_tracks: pa.Table) -> AddressedTables:
    """Add the frame rates and the columns of ``requested_tracks`` to ``tracks``, and divide them by the column ``task``."""
    for name in requested_tracks.column_names:
        tracks = tracks.append_column(name, requested_tracks[name])
    return partition_by_receiver(add_frame_rates(root, tracks), requested_tracks["task"].to_numpy())


def _run_track_work(root: Path, work: _TrackWork, job: tuple[list[Parcel], Ints]) -> pa.Table:
    """Receive the tracks of one task, and return the result of ``work``. ``job`` holds the task's parcels and its
    argument.
    """
    return work(pa.concat_tables(receive_parcels(root, job[0])).combine_chunks(), job[1])
