"""The resumable loader that ``Dataset.loader()`` returns. It extends :class:`Loader` with decoding and framework support.

The loader follows a plan, so a run can resume from the number of positions that it has consumed.

The base class reads ahead in a thread pool, ``pool``, which is None once the loader is closed. For each row of a
batch, a thread runs its ``fill_row``, which looks up the sample in the plan and calls ``read_row``, again with a
replacement if the sample is damaged or was taken down. The base class reads stored arrays straight into preallocated
batch tensors. That path is kept if the samples need no decoding and have one shape.
"""

import math
import threading
from collections.abc import Callable, Iterator, Mapping, Sequence
from typing import Any

import torch

from faceloom.errors import UserError
from faceloom.reading.collate import collate_samples
from faceloom.reading.mix.keys import DATASET_INDEX_KEY, DATASET_STATES_KEY
from faceloom.reading.mix.sample_dataset import MixedSampleDataset
from faceloom.reading.ranks import find_rank, is_called_by_lightning, resume_in_lightning
from faceloom.reading.sample_dataset import SampleDataset
from faceloom.shards.loader import Loader, PendingBatch, resume
from faceloom.shards.reader import ShardedDataset
from faceloom.shards.reading import skipped

_State = Mapping[str, Any]
_LIGHTNING_LENGTH = 10**9
"""The number of batches that the endless loader reports to Lightning."""
_DECODED_ROWS_KEY = "__rows__"
"""The temporary key under which a batch collects its decoded samples until they are collated."""
_BYTES_PER_PIXEL = {"video": 3, "control": 3, "face_mask": 1, "lip_mask": 1}
"""The decoded size of each video-like field, per pixel and frame."""


class SampleLoader(Loader):
    """An endless iterator over decoded batches; see :meth:`faceloom.Dataset.loader`.

    The shape of a decoded batch is known only once its samples have been read, so the thread that reads the last sample
    collates them.

    Args:
        open_sample_dataset: Opens the samples. It receives the state to resume, or None for a new run.
        options: Keyword arguments for :class:`Loader`. ``rank`` and ``world`` are removed from this dictionary.
    """

    def __init__(
        self,
        open_sample_dataset: Callable[[_State | None], SampleDataset],
        global_batch: int,
        state: _State | None,
        seed: int,
        options: dict[str, Any],
    ) -> None:
        self._open_sample_dataset = open_sample_dataset
        self.global_batch = global_batch
        self._seed = seed
        self._options = options

        # The rank and world size that the user passed. None means that they are detected when reading starts.
        self._given = options.pop("rank", None), options.pop("world", None)
        self._finishing = threading.Lock()
        self._start_reading(state, open_sample_dataset(state))

    def _start_reading(self, state: _State | None, clips: SampleDataset) -> None:
        """Initialise the base loader for the opened samples, at the position of ``state`` if there is one.

        Raises:
            UserError: If the state belongs to a run with a different sample order.
        """
        global_batch = self.global_batch
        has_several_shapes = len(clips.shapes) > 1
        plan = clips.make_plan(self._seed, global_batch)

        # The digest is a hash of all that determines the order, apart from the seed. Two kinds of mismatch get their
        # own advice here, and `resume` below handles the others. Only the state of a mix has `DATASET_STATES_KEY`.
        if state and state["digest"] != plan.digest:
            if DATASET_STATES_KEY in state:
                raise UserError(
                    f"the state belongs to a different mix; open the {len(state[DATASET_STATES_KEY])} datasets of "
                    "that run in the "
                    f"same order, with its weights{', layers and global_batch' if has_several_shapes else ' and layers'}, "
                    "or start a new run"
                )
            if has_several_shapes:
                raise UserError(
                    "because the samples have several shapes, the run can resume only with its original global_batch"
                )
        self._clips = clips

        # `members` are the non-empty datasets of a mix, or else just `clips`. Each has a reader of stored fields and a
        # decoder. Samples of several shapes take the decoding path too, because preallocated tensors have one shape.
        self._decoders = {member.reader: member.decoder for member in clips.members}
        self._needs_decoding = has_several_shapes or any(decoder.is_needed for decoder in self._decoders.values())

        # For a mix, map each reader to its dataset's index in the user's list, which is reported with each sample.
        self._places = (
            dict(zip(self._decoders, clips.list_indices, strict=True)) if isinstance(clips, MixedSampleDataset) else {}
        )

        # `listed` is the user's whole list, with None for a dataset without samples. Record which samples each dataset
        # has selected, for `state`.
        mix_members = clips.listed if isinstance(clips, MixedSampleDataset) else ()
        self._dataset_states = [
            None if member is None else {skipped.LEFT_OUT_KEY: member.reader.serialise_left_out()}
            for member in mix_members
        ]
        rank, world = find_rank(*self._given)
        super().__init__(
            list(self._decoders),
            plan,
            global_batch,
            rank=rank,
            world=world,
            consumed=resume(state, plan) if state else 0,
            **self._options,
        )

    def __iter__(self) -> Iterator[dict[str, Any]]:
        # Lightning does not itself restore a loader from a checkpoint that was saved at the end of an epoch.
        resume_in_lightning()
        return self

    def __next__(self) -> dict[str, Any]:
        # Lightning starts the ranks after the loader was created, so restart if the rank has changed. A process group
        # that has ended looks like a single rank, and is ignored. `is_reading` enables a warning about an unknown rank,
        # and is set only until the first batch has been served.
        rank, world = find_rank(*self._given, is_reading=not self.served)
        if self.pool is not None and world > 1 and (rank, world) != (self.rank, self.world):
            self.close()
            self._start_reading(self.state(), self._clips)
        return super().__next__()

    def state(self) -> dict[str, Any]:
        """Return what is needed to resume the run after the batches returned so far.

        A mix stores the selected samples separately for each dataset, because all exports would use the same key for
        them.
        """
        state = super().state()
        if self._dataset_states:
            state.pop(skipped.LEFT_OUT_KEY, None)
            state[DATASET_STATES_KEY] = self._dataset_states
        return state

    def state_dict(self) -> dict[str, Any]:
        """Return :meth:`state`. Lightning and Accelerate call this method when they save a checkpoint."""
        return self.state()

    def load_state_dict(self, state: _State) -> None:
        """Reopen the samples, and continue from a state that :meth:`state_dict` returned."""
        self.close()
        self._start_reading(state, self._open_sample_dataset(state))

    def __len__(self) -> int:
        """Return a huge length to Lightning, and raise ``TypeError`` for other callers, because the loader is endless.

        Without a length, Lightning reads one batch ahead, and loses it at the end of each epoch and in each checkpoint.
        """
        if not is_called_by_lightning():
            raise TypeError("a loader never ends, so it has no length")
        return _LIGHTNING_LENGTH

    def __bool__(self) -> bool:
        return True

    def check_fields(self, datasets: Sequence[ShardedDataset]) -> None:
        """Check that the datasets' stored fields can share a batch, unless the samples are decoded first."""
        if not self._needs_decoding:  # A dataset and an export decode the same fields from different stored ones.
            super().check_fields(datasets)

    def estimate_sample_nbytes(self) -> int:
        """Estimate the memory of one sample: its stored size, plus its decoded videos and masks at the largest shape."""
        bytes_per_pixel = sum(_BYTES_PER_PIXEL.get(field, 0) for field in self._clips.members[0].decoder.fields)
        return super().estimate_sample_nbytes() + bytes_per_pixel * max(map(math.prod, self._clips.shapes))

    def submit_batch(self, positions: range) -> PendingBatch:
        """Submit one read task for each of the plan's ``positions``, and return the batch that the tasks will fill."""
        if not self._needs_decoding:
            return super().submit_batch(positions)
        assert self.pool is not None
        batch = {
            "__position__": torch.arange(positions.start, positions.stop),
            _DECODED_ROWS_KEY: [None] * len(positions),
        }

        # The empty dictionary takes the place of the preallocated memory, which decoding does not use.
        return PendingBatch(
            batch,
            [
                self.pool.submit(self.fill_row, batch, {}, *row_and_position)
                for row_and_position in enumerate(positions)
            ],
        )

    def _get_key(self, dataset: ShardedDataset, clip_id: str) -> str:
        """Return the ``__key__`` of a sample, which is its id unless a mix has another video with that id."""
        if isinstance(self._clips, MixedSampleDataset):
            return self._clips.keys.get_key(self._places[dataset], clip_id)
        return clip_id

    def read_row(
        self, dataset: ShardedDataset, batch: dict[str, Any], rows: Mapping[str, Any], row: int, sample: int
    ) -> None:
        """Read one sample into a row of ``batch``. When decoding, the thread that fills the last row collates the batch.

        Args:
            rows: The preallocated memory of each array field. It is used only if nothing is decoded.
            row: The sample's position in the batch.
            sample: The sample's index in ``dataset``.
        """
        if self._places:
            batch.setdefault(DATASET_INDEX_KEY, torch.empty_like(batch["__position__"]))[row] = self._places[dataset]
        if not self._needs_decoding:
            super().read_row(dataset, batch, rows, row, sample)
            batch["__key__"][row] = self._get_key(dataset, batch["__key__"][row])
            return

        decoded = self._decoders[dataset](dataset.read_sample(sample))
        decoded["__key__"] = self._get_key(dataset, decoded["__key__"])
        decoded_rows = batch[_DECODED_ROWS_KEY]

        # Rows that are still being read are None. The lock ensures that only one thread finds the batch complete.
        with self._finishing:
            decoded_rows[row] = decoded
            if not all(decoded_rows):
                return

        # Collating raises if the shapes differ. `gaps` is what had been taken down when the batch was submitted, so if
        # it is still current, no takedown explains the error.
        try:
            collated = collate_samples(decoded_rows)
        except UserError:
            if self.gaps == self.poll_gaps():
                raise
            return  # A takedown has just removed all samples of this shape, so the batch will be read again.
        for field, value in collated.items():
            batch[field] = value.pin_memory() if self.memory.pin and isinstance(value, torch.Tensor) else value
            if isinstance(decoded[field], dict):  # The base loader returns JSON as a list too.
                batch[field] = [dict(decoded_row[field]) for decoded_row in decoded_rows]
        del batch[_DECODED_ROWS_KEY]
