"""Sets up the resumable :class:`Loader`, and lets its threads decode."""

import math
import threading
from collections.abc import Mapping
from typing import Any

import torch

from faceloom._opening.clips import Clips
from faceloom._opening.collating import collate_clips
from faceloom._opening.ranks import find_rank
from faceloom._opening.shapes import ShapePlan
from faceloom.errors import UserError
from faceloom.shards.loader import Loader, _Pending, resume
from faceloom.shards.plan import DatasetShape, Plan
from faceloom.shards.reader import ShardedDataset

_ROWS = "__rows__"
_BYTES_PER_PIXEL = {"video": 3, "control": 3, "face_mask": 1, "lip_mask": 1}


def make_loader(
    clips: Clips, global_batch: int, state: Mapping[str, Any] | None, seed: int, options: dict[str, Any]
) -> Loader:
    """See :meth:`faceloom.Dataset.loader`."""
    rank, world = find_rank(options.pop("rank", None), options.pop("world", None))
    whole, is_mixed = DatasetShape(clips._reader.digest, clips._reader.shard_sizes), len(clips.shapes) > 1
    plan = ShapePlan(whole, clips._groups, seed, global_batch) if is_mixed else Plan([whole], seed, fixed_windows=False)
    if is_mixed and state and state["digest"] != plan.digest:
        raise UserError("with several shapes, a run resumes only with the global_batch that it began with")
    options = dict(rank=rank, world=world, consumed=resume(state, plan) if state else 0, **options)
    if is_mixed or clips._decoder.is_needed:
        return _ClipLoader(clips, plan, global_batch, **options)
    return Loader([clips._reader], plan, global_batch, **options)


class _ClipLoader(Loader):
    """The shape of a batch is known only when its samples are read, so the thread that reads the last one stacks them."""

    def __init__(self, clips: Clips, plan: Plan, global_batch: int, **options: Any) -> None:
        self._clips, self._finishing = clips, threading.Lock()
        super().__init__([clips._reader], plan, global_batch, **options)

    def _estimate_sample_nbytes(self) -> int:
        per_pixel = sum(_BYTES_PER_PIXEL.get(field, 0) for field in self._clips._decoder.fields)
        return super()._estimate_sample_nbytes() + per_pixel * max(map(math.prod, self._clips.shapes))

    def _start(self, positions: range) -> _Pending:
        assert self._pool is not None
        batch = {"__position__": torch.arange(positions.start, positions.stop), _ROWS: [None] * len(positions)}
        return _Pending(batch, [self._pool.submit(self._fill_row, batch, {}, *each) for each in enumerate(positions)])

    def _read_row(
        self, dataset: ShardedDataset, batch: dict[str, Any], _rows: Mapping[str, Any], row: int, sample: int
    ) -> None:
        clip, clips = self._clips._decoder(dataset._read_sample(sample)), batch[_ROWS]
        with self._finishing:
            clips[row] = clip
            if not all(clips):
                return
        try:
            stacked = collate_clips(clips)
        except UserError:
            if self._gaps == self._look():
                raise
            return  # a takedown has emptied the shape meanwhile, and the batch is read again
        for field, value in stacked.items():
            batch[field] = value.pin_memory() if self._memory.pin and isinstance(value, torch.Tensor) else value
            if isinstance(clip[field], dict):  # a list, as in every loader
                batch[field] = [dict(each[field]) for each in clips]
        del batch[_ROWS]
