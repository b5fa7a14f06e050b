"""Sets up the resumable :class:`Loader`, and lets its threads decode."""

import math
import threading
from collections.abc import Callable, Iterator, Mapping, Sequence
from typing import Any

import torch

from faceloom._opening.clips import ClipDataset
from faceloom._opening.collating import collate_clips
from faceloom._opening.mixing.clips import MixedClipDataset
from faceloom._opening.mixing.keys import DATASET_INDEX_KEY, DATASET_STATES_KEY
from faceloom._opening.ranks import find_rank, is_called_by_lightning, resume_in_lightning
from faceloom.errors import UserError
from faceloom.shards._reading import skipped
from faceloom.shards.loader import Loader, _PendingBatch, resume
from faceloom.shards.reader import ShardedDataset

_State = Mapping[str, Any]
_ENDLESS = 10**9
_ROWS = "__rows__"
_BYTES_PER_PIXEL = {"video": 3, "control": 3, "face_mask": 1, "lip_mask": 1}


class ClipLoader(Loader):
    """See :meth:`faceloom.Dataset.loader`. ``open_clips`` takes the state that is resumed.

    The shape of a decoded batch is known only when its samples are read, so the thread that reads the last one stacks them.
    """

    def __init__(
        self,
        open_clips: Callable[[_State | None], ClipDataset],
        global_batch: int,
        state: _State | None,
        seed: int,
        options: dict[str, Any],
    ) -> None:
        self._open_clips = open_clips
        self._global_batch = global_batch
        self._seed = seed
        self._options = options
        self._given = options.pop("rank", None), options.pop("world", None)
        self._finishing = threading.Lock()
        self._open(state, open_clips(state))

    def _open(self, state: _State | None, clips: ClipDataset) -> None:
        batch = self._global_batch
        has_shapes = len(clips.shapes) > 1
        plan = clips._make_plan(self._seed, batch)
        if state and state["digest"] != plan.digest:
            if DATASET_STATES_KEY in state:
                raise UserError(
                    f"the state is of another mix; open the {len(state[DATASET_STATES_KEY])} datasets of that run in the same order, "
                    f"with its weights{', layers and global_batch' if has_shapes else ' and layers'}, or start a new run"
                )
            if has_shapes:
                raise UserError("with several shapes, a run resumes only with the global_batch that it began with")
        self._clips, self._decoders = clips, {each._reader: each._decoder for each in clips._members}
        self._decodes = has_shapes or any(each.is_needed for each in self._decoders.values())
        self._places = (
            dict(zip(self._decoders, clips._places, strict=True)) if isinstance(clips, MixedClipDataset) else {}
        )
        listed = clips._listed if isinstance(clips, MixedClipDataset) else ()
        self._states = [
            None if each is None else {skipped.LEFT_OUT_KEY: each._reader._serialise_left_out()} for each in listed
        ]
        rank, world = find_rank(*self._given)
        super().__init__(
            list(self._decoders),
            plan,
            batch,
            rank=rank,
            world=world,
            consumed=resume(state, plan) if state else 0,
            **self._options,
        )

    def __iter__(self) -> Iterator[dict[str, Any]]:
        resume_in_lightning()
        return self

    def __next__(self) -> dict[str, Any]:
        # Lightning starts the ranks after the loader was made. A group that has ended changes nothing.
        rank, world = find_rank(*self._given, reads=not self.served)
        if self._pool is not None and world > 1 and (rank, world) != (self._rank, self._world):
            self.close()
            self._open(self.state(), self._clips)
        return super().__next__()

    def state(self) -> dict[str, Any]:
        """As in every loader. A mix keeps apart what its datasets leave out, because all exports use one key for it."""
        state = super().state()
        if self._states:
            state.pop(skipped.LEFT_OUT_KEY, None)
            state[DATASET_STATES_KEY] = self._states
        return state

    def state_dict(self) -> dict[str, Any]:
        """:meth:`state`, under the name by which Lightning and Accelerate put it into their checkpoints."""
        return self.state()

    def load_state_dict(self, state: _State) -> None:
        """Go on from ``state``."""
        self.close()
        self._open(state, self._open_clips(state))

    def __len__(self) -> int:
        """Without a length, Lightning reads one batch ahead, and loses it at each epoch's end and in each checkpoint."""
        if not is_called_by_lightning():
            raise TypeError("a loader never ends")
        return _ENDLESS

    def __bool__(self) -> bool:
        return True

    def _check_fields(self, datasets: Sequence[ShardedDataset]) -> None:
        if not self._decodes:  # a dataset and an export decode the same fields from different ones
            super()._check_fields(datasets)

    def _estimate_sample_nbytes(self) -> int:
        per_pixel = sum(_BYTES_PER_PIXEL.get(field, 0) for field in self._clips._members[0]._decoder.fields)
        return super()._estimate_sample_nbytes() + per_pixel * max(map(math.prod, self._clips.shapes))

    def _submit_batch(self, positions: range) -> _PendingBatch:
        if not self._decodes:
            return super()._submit_batch(positions)
        assert self._pool is not None
        batch = {"__position__": torch.arange(positions.start, positions.stop), _ROWS: [None] * len(positions)}
        return _PendingBatch(
            batch, [self._pool.submit(self._fill_row, batch, {}, *each) for each in enumerate(positions)]
        )

    def _read_row(
        self, dataset: ShardedDataset, batch: dict[str, Any], rows: Mapping[str, Any], row: int, sample: int
    ) -> None:
        if self._places:
            batch.setdefault(DATASET_INDEX_KEY, torch.empty_like(batch["__position__"]))[row] = self._places[dataset]
        if not self._decodes:
            super()._read_row(dataset, batch, rows, row, sample)
            return
        clip = self._decoders[dataset](dataset._read_sample(sample))
        clips = batch[_ROWS]
        with self._finishing:
            clips[row] = clip
            if not all(clips):
                return
        try:
            stacked = collate_clips(clips)
        except UserError:
            if self._gaps == self._poll_gaps():
                raise
            return  # a takedown has emptied the shape meanwhile, and the batch is read again
        for field, value in stacked.items():
            batch[field] = value.pin_memory() if self._memory.pin and isinstance(value, torch.Tensor) else value
            if isinstance(clip[field], dict):  # a list, as in every loader
                batch[field] = [dict(each[field]) for each in clips]
        del batch[_ROWS]
