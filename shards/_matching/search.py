"""Searches a whole dataset for copies. A task compares two stripes of blocks, and no two blocks are compared twice.

A track's number is its position among the tracks of all blocks, so it stays when blocks are added.
"""

from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from functools import partial
from pathlib import Path

import numpy as np
import numpy.typing as npt
import pyarrow as pa
import pyarrow.compute as pc

from faceloom.fingerprint import fingerprint
from faceloom.runtime._tasks import map_tasks
from faceloom.shards._format.catalogue import VOLUME_BLOCKS, Catalogue
from faceloom.shards._format.codes import codes
from faceloom.shards._format.memos import read_memo, write_memo
from faceloom.shards._matching.copies import Alignment, find_alignments
from faceloom.shards._matching.tracks import EXTRACT, SCHEMA, add_rates, join_signatures, list_versions
from faceloom.shards.dataset import DatasetRecord

Ints = npt.NDArray[np.int64]

_STRIPE = 20_000
"""A stripe ends with the volume in which it gets so many samples, or at three times as many."""
_MEMO, _REVISION = "alignments", 1
"""Raise the revision when the search or the choice gives other results."""
_SOURCE = ["dataset", "source_key"]


@dataclass(frozen=True)
class Found:
    """All ``alignments[N, 4]``, in order. The first ``known`` tracks were searched when the dataset had checksum ``base``."""

    alignments: Ints
    known: int = 0
    base: str | None = None


class Search:
    """Of the complete dataset ``root``. The caller holds a lease. Everything raises :class:`UserError` for damage."""

    def __init__(self, root: Path, record: DatasetRecord) -> None:
        self._root, self._checksum, self._versions = root.absolute(), record.checksum, list_versions(root, record)
        self._samples = {shard.part: shard.samples for shard in record.shards}
        # With this record, no task has to list a folder or to load the list of shards.
        self._catalogue = Catalogue(self._root, record.model_copy(update={"ledger": self._versions, "shards": ()}))
        self._catalogue.update([EXTRACT], map_tasks)
        self._parts = range(len(self._versions))
        self._whole: pa.Table | None = None
        if sum(self._samples.values()) < _STRIPE:
            self.tracks = self._whole = _read(self._catalogue, SCHEMA.names, self._parts)
        else:
            read = partial(_read, self._catalogue, ["part", *_SOURCE, "clip_id", "start_s", "looks"])
            self.tracks = pa.concat_tables(map_tasks(read, list(self._cut(self._parts)), "volume"))
        self._starts = np.searchsorted(self.tracks["part"].to_numpy(), np.arange(len(self._parts) + 1))

    def find(self) -> Found:
        """Compare the new tracks with all. A small dataset is searched as a whole."""
        if self._whole is not None:
            sources = number_sources(self._whole)
            return Found(_to_array(find_alignments(join_signatures(self._whole), sources) if sources.any() else []))
        done, before = self._recall()
        old, new = list(self._cut(self._parts[:done])), list(self._cut(self._parts[done:]))
        pairs = [(earlier, later) for at, later in enumerate(new) for earlier in (*old, *new[: at + 1])]
        results = map_tasks(partial(_compare, self._catalogue, self._starts), pairs, "comparison")
        found = np.concatenate([before.alignments, *results])
        found = found[np.lexsort((found[:, 1], found[:, 0]))]
        notes = {"blocks": str(len(self._parts)), "key": self._hash(len(self._parts)), "base": self._checksum}
        write_memo(self._root, _MEMO, pa.table(list(found.T), names=list(Alignment._fields)), notes)
        return Found(found, before.known, before.base)

    def fetch(self, numbers: Ints) -> pa.Table:
        """The whole rows of the tracks with these ascending ``numbers``, after :func:`add_rates`."""
        if self._whole is not None:
            return add_rates(self._root, self._whole.take(numbers))
        jobs = []
        for stripe in self._cut(self._parts):
            ends = self._starts[[stripe.start, stripe.stop]]
            if len(own := numbers[slice(*numbers.searchsorted(ends))]):
                jobs.append((stripe, own - ends[0]))
        return pa.concat_tables(
            map_tasks(partial(_fetch, self._root, self._catalogue), jobs, "volume")
        ).combine_chunks()

    def _recall(self) -> tuple[int, Found]:
        """How many blocks an earlier run has searched, if none has changed since, and what it found."""
        memo, notes = read_memo(self._root, _MEMO)
        done = int(notes["blocks"]) if notes.get("blocks", "").isdecimal() else 0
        if notes.get("key") != self._hash(done):
            return 0, Found(_to_array([]))
        return done, Found(np.column_stack(memo.columns), int(self._starts[done]), notes.get("base"))

    def _hash(self, blocks: int) -> str:
        return fingerprint(revisions=[_REVISION, EXTRACT.revision], blocks=blocks, versions=self._versions[:blocks])

    def _cut(self, parts: range) -> Iterator[range]:
        start, samples = parts.start, 0
        for part in parts:
            samples += self._samples.get(part, 0)
            if part == parts[-1] or samples >= _STRIPE * (3 if (part + 1) % VOLUME_BLOCKS else 1):
                yield range(start, part + 1)
                start, samples = part + 1, 0


def number_sources(tracks: pa.Table) -> Ints:
    """The same number for ``tracks`` of one source, from 0."""
    return codes(pc.binary_join_element_wise(tracks["dataset"], tracks["source_key"], "/"))


def _read(catalogue: Catalogue, columns: Sequence[str], parts: Sequence[int]) -> pa.Table:
    blocks = [SCHEMA.empty_table().select(columns), *catalogue.read_blocks(EXTRACT, parts, columns)]
    # An older catalogue lacks clear_px.
    return pa.concat_tables(blocks, promote_options="default").combine_chunks()


def _compare(catalogue: Catalogue, starts: Ints, stripes: tuple[range, range]) -> Ints:
    """The alignments between two stripes, or within one. ``starts`` has the first track of each block."""
    earlier, later = stripes
    tracks = _read(catalogue, [*_SOURCE, "looks", "faces", "motion"], sorted({*earlier, *later}))
    numbers = np.union1d(*(np.arange(starts[each.start], starts[each.stop]) for each in stripes))
    signatures, sources = join_signatures(tracks), number_sources(tracks)
    del tracks
    ours = None if earlier == later else numbers >= starts[later.start]
    found = _to_array(find_alignments(signatures, sources, ours, pairwise=True))
    found[:, :2] = numbers[found[:, :2]]
    return found


def _fetch(root: Path, catalogue: Catalogue, job: tuple[range, Ints]) -> pa.Table:
    return add_rates(root, _read(catalogue, SCHEMA.names, job[0]).take(job[1]))


def _to_array(alignments: Sequence[Alignment]) -> Ints:
    return np.array(alignments, np.int64).reshape(-1, 4)
