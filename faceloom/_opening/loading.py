"""Sets up the resumable :class:`Loader` for a table of samples."""

from collections.abc import Mapping, Sequence
from functools import lru_cache
from typing import Any

from faceloom._opening.ranks import find_rank
from faceloom.errors import UserError
from faceloom.shards._contents.table import IN_META, SampleTable, Scope
from faceloom.shards._format.left_out import group_by_part
from faceloom.shards._reading import skipped
from faceloom.shards.cache import ShardCache, shared_cache
from faceloom.shards.loader import Loader, resume
from faceloom.shards.plan import DatasetShape, Plan
from faceloom.shards.reader import OPEN_SHARDS, ShardedDataset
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
    plan = Plan([DatasetShape(dataset.digest, dataset.shard_sizes)], seed)
    consumed = resume(state, plan) if state else 0
    return Loader([dataset], plan, global_batch, rank=rank, world=world, consumed=consumed, **options)


class _LabelledDataset(ShardedDataset):
    """Its ``meta.json`` has each sample's caption and person."""

    def __init__(
        self, table: SampleTable, fields: Sequence[str], cache: ShardCache | None, begun: Mapping[str, Any]
    ) -> None:
        super().__init__(str(table.root), fields, cache=cache, resuming=begun)

        @lru_cache(maxsize=OPEN_SHARDS)
        def read_labels(part: int) -> dict[str, dict[str, Any]]:
            return {row.pop("clip_id"): row for row in table.read(["clip_id", *IN_META], "stored", [part]).to_pylist()}

        self._read_labels = read_labels

    def read_file(self, i: int, field: str) -> Any:
        value = super().read_file(i, field)
        if field != "meta.json":
            return value
        shard, row = self._locate(i)
        labels = self._read_labels(self._join.parts[shard.number].base.part).get(shard.keys[row])
        if labels is None:
            raise UserError(
                f"{shard.keys[row]} was taken down; run `faceloom takedown {self.root}`, and start a new run"
            )
        return value | labels
