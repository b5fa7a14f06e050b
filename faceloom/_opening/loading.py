"""Sets up the resumable :class:`Loader` for a table of samples."""

import hashlib
import os
import threading
from collections.abc import Iterable, Iterator, Mapping, Sequence
from contextlib import suppress
from functools import lru_cache
from typing import Any

import pyarrow as pa
import pyarrow.parquet as pq

from faceloom._opening.ranks import find_rank
from faceloom.errors import UserError
from faceloom.shards._contents.table import IN_META, SampleTable, Scope
from faceloom.shards._format.left_out import group_by_part
from faceloom.shards._reading import skipped
from faceloom.shards.cache import FetchError, ShardCache, shared_cache
from faceloom.shards.dataset import ledger_path
from faceloom.shards.loader import Loader, resume
from faceloom.shards.plan import DatasetShape, Plan
from faceloom.shards.reader import _KNOWN_SHARDS, ShardedDataset
from faceloom.storage.location import is_remote


def make_loader(
    table: SampleTable,
    scope: Scope,
    fields: Sequence[str],
    global_batch: int,
    state: Mapping[str, Any] | None,
    seed: int,
    cache: ShardCache | None,
    options: dict[str, Any],
) -> Loader:
    """See :meth:`faceloom.Dataset.loader`."""
    rank, world = find_rank(options.pop("rank", None), options.pop("world", None))
    begun = state or {skipped.KEY: skipped.stored(table.record.checksum, group_by_part(table.left_out(scope)))}
    dataset = _LabelledDataset(table, fields, cache or (shared_cache() if is_remote(table.root) else None), begun)
    plan = Plan([DatasetShape(dataset.digest, dataset.shard_sizes)], seed, fixed_windows=False)
    consumed = resume(state, plan) if state else 0
    return Loader([dataset], plan, global_batch, rank=rank, world=world, consumed=consumed, **options)


class _CachedTable(SampleTable):
    """Every rank needs the ledger of nearly every shard, so a node fetches each fragment once."""

    def __init__(self, table: SampleTable, cache: ShardCache) -> None:
        vars(self).update(vars(table))
        self._cache = cache

    def _read_ledger(self, columns: list[str], parts: Iterable[int]) -> Iterator[pa.Table]:
        for part in parts:
            data, sha256 = b"", self.record.ledger[part]
            with (
                suppress(FetchError),
                os.fdopen(self._cache.open(str(ledger_path(self.root, part)), sha256), "rb") as copy,
            ):
                data = copy.read()
            if hashlib.sha256(data).hexdigest() == sha256:
                rows = pq.ParquetFile(pa.BufferReader(data)).read(columns=columns, use_threads=False)
                yield rows.append_column("part", pa.repeat(pa.scalar(part, pa.int32()), len(rows)))
            else:  # the copy is damaged, or a takedown has changed the fragment
                self._cache.discard(sha256)
                yield from super()._read_ledger(columns, [part])


class _LabelledDataset(ShardedDataset):
    """Its ``meta.json`` has each sample's caption and person."""

    def __init__(
        self, table: SampleTable, fields: Sequence[str], cache: ShardCache | None, begun: Mapping[str, Any]
    ) -> None:
        super().__init__(str(table.root), fields, cache=cache, resuming=begun)
        cached = table if cache is None else _CachedTable(table, cache)
        watch = self._watch
        self._labelling = threading.Lock()  # or each thread would fetch the labels of a new shard

        @lru_cache(maxsize=_KNOWN_SHARDS)
        def read_labels(part: int) -> dict[str, dict[str, Any]]:
            source = table if part in watch.gaps.parts else cached
            return {
                row.pop("clip_id"): row
                for row in source.read(["clip_id", *IN_META, *table.corrected], "stored", [part]).to_pylist()
            }

        self._read_labels = read_labels

    def _left_out(self) -> skipped.Stored:
        # The checksum alone lets the run resume after the dataset has grown.
        return super()._left_out() or skipped.stored(self._join.base, {})

    def _read_file(self, i: int, field: str) -> Any:
        value = super()._read_file(i, field)
        if field != "meta.json":
            return value
        shard, row = self._locate(i)
        with self._labelling:
            labels = self._read_labels(self._join.parts[shard.number].base.part).get(shard.keys[row])
        if labels is None:
            raise UserError(
                f"{shard.keys[row]} was taken down, but is back in its shard; run `faceloom takedown {self.root}`"
            )
        return value | labels
