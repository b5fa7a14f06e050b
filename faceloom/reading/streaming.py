"""Stream a selection of samples as a ``WebDataset``, split evenly over ranks and ``DataLoader`` workers.

A *selection* numbers the chosen samples of a dataset consecutively. Its ``sizes`` count them for each block, ``slice``
turns a range of numbers into ranges within blocks, and ``read`` yields their samples. A *framework* is Accelerate or
Lightning, which are detected on the call stack. If it splits the data over the ranks itself, the *effective* rank and
world size are 0 and 1.
"""

import copy
import os
from collections.abc import Collection, Iterator
from functools import partial
from itertools import islice
from random import Random
from typing import Any

import numpy as np
import torch.utils.data
import webdataset

from faceloom.errors import UserError
from faceloom.reading.collate import MetaDict
from faceloom.reading.notebook import NotebookSample
from faceloom.reading.ranks import CallingFramework, EpochCounter, find_calling_framework, find_rank, has_process_group
from faceloom.reading.selection import SelectedSamples
from faceloom.shards.format.own_arrays import find_own_layer
from faceloom.shards.schema import decode_field
from faceloom.storage.urls import is_remote


class SampleStream(webdataset.WebDataset):  # type: ignore[misc]
    """A ``WebDataset`` that splits its data over ranks and workers by sample.

    The library's own first stages distribute whole tars, which leaves ranks with unequal amounts of data, or with none.

    Args:
        seed: The seed for shuffling, which must be the same on all ranks. None keeps the stored order.
        rank: The rank of this process. If it and ``world`` are None, they are detected in each pass.
    """

    def __init__(self, selection: SelectedSamples, seed: int | None, rank: int | None, world: int | None) -> None:
        webdataset.DataPipeline.__init__(self, _WorkerSampleSource(selection, seed, rank, world))
        self._own_fields = frozenset(filter(find_own_layer, selection.field_names))

    def set_epoch(self, epoch: int) -> None:
        """Set the epoch that determines the order of the next pass.

        Call this before each pass, because workers count epochs only in their own copies of the stream.
        """
        self.pipeline[0].epochs.set(epoch)

    def __iter__(self) -> Any:
        self.pipeline[0].begin()
        return super().__iter__()

    def decode(self, *handlers: Any, **options: Any) -> Any:
        """Add the library's decoding stage, and make ``meta.json`` collatable by a ``DataLoader``.

        Videos stay bytes by default; use ``Dataset.torch()`` to get them decoded. The arrays of a user's layer become
        NumPy arrays, or tensors if they are bfloat16.
        """
        return super().decode(partial(_decode_own_array, self._own_fields), *handlers, **options).map(_wrap_meta)


def _decode_own_array(own_fields: Collection[str], key: str, data: bytes) -> Any:
    """Decode an array of a user's layer, as a handler of ``webdataset``. Return None for any other field.

    Args:
        own_fields: The names of the requested arrays, such as ``speech.features``. They cannot be recognised by their
            form, because an earlier stage of the pipeline may have added a field such as ``label.cls``.
        key: The field's name with a leading dot, as ``webdataset`` passes it.
    """
    if (name := key.removeprefix(".")) not in own_fields:
        return None
    array = decode_field(name, data).copy()  # PyTorch cannot collate a read-only array.
    return torch.from_numpy(array).view(torch.bfloat16) if array.dtype == np.uint16 else array


def _wrap_meta(sample: dict[str, Any]) -> dict[str, Any]:
    """Wrap a sample's decoded ``meta.json`` in a :class:`MetaDict`, in place, so that PyTorch can collate it."""
    if type(meta := sample.get("meta.json")) is dict:
        sample["meta.json"] = MetaDict(meta)
    return sample


class _WorkerSampleSource:
    """The first stage of the pipeline, which yields the samples of this rank and worker."""

    def __init__(self, selection: SelectedSamples, seed: int | None, rank: int | None, world: int | None) -> None:
        # This only validates the arguments, so that an error is raised before any worker starts.
        find_rank(rank, world)
        self._process = os.getpid()
        self._selection = selection
        self._seed = seed
        self._given = (rank, world)
        """The rank and world size that the user passed or, in a spawned worker, that the parent process found."""
        self._passes = 0
        self.epochs = EpochCounter()
        self._order = ""
        """The epoch's contribution to the shuffling seed. It is empty unless a framework or the user sets the epoch."""
        self._caller = CallingFramework()
        """In a spawned worker, the framework that the parent process found on its stack."""
        self._has_group = False
        """In a spawned worker, whether the parent is one of several ranks in a process group."""
        self._reader = CallingFramework()
        """Whether a framework splits or has prepared the data in the current epoch."""

    def begin(self) -> None:
        """Start an epoch. With the library's ``with_epoch``, one epoch may consist of several passes."""
        on_stack = find_calling_framework()
        caller = on_stack if on_stack.framework else self._caller
        self._reader = CallingFramework(
            splits=on_stack.splits or caller.splits, is_prepared=on_stack.is_prepared or caller.is_prepared
        )
        epoch = self.epochs.begin(caller)
        if caller.framework or self.epochs.was_set:
            self._order = f"epoch {epoch}"
            self._passes = 0

    def __call__(self) -> Iterator[NotebookSample]:
        """Yield this worker's samples for one pass. In a process group, other samples make up for any that were skipped."""
        worker = torch.utils.data.get_worker_info()
        rank, world = self._reader.find_effective_rank(*self._given, is_reading=True)
        # Pad the ranks to equal lengths, because a rank with an extra step would wait for the others until the timeout.
        pad = world > 1 and (self._has_group or has_process_group())
        sample_range = self._find_worker_range(
            rank, world, *((worker.id, worker.num_workers) if worker else (0, 1)), pad=pad
        )
        if self._process != os.getpid() and is_remote(self._selection.root):
            # fsspec's connections do not survive a fork, but a copied path opens new ones.
            self._selection = copy.deepcopy(self._selection)
            self._process = os.getpid()
        # A worker that is restarted for each epoch cannot count passes, but PyTorch gives it a new seed each time.
        self._passes += 1
        order_key = f"{self._seed} {self._passes} {self._order or (worker and worker.seed)}"
        num_missing = len(sample_range)
        for sample in self._read_range(sample_range, order_key):
            num_missing -= 1
            yield sample
        if pad and num_missing:  # Samples go missing after a takedown.
            yield from islice(self._read_range(range(len(self._selection)), f"{order_key} {sample_range}"), num_missing)

    def _read_range(self, sample_range: range, order_key: str) -> Iterator[NotebookSample]:
        """Read a range of the selection. If the stream has a seed, ``order_key`` seeds the order within the range."""
        if self._seed is None:
            return self._selection.read(self._selection.slice(sample_range.start, sample_range.stop))
        # Which samples fall into a range depends on the seed alone, so the ranges stay disjoint even if ranks are in
        # different passes.
        blocks = list(self._selection.sizes)
        Random(self._seed).shuffle(blocks)  # noqa: S311
        spans = self._selection.slice(sample_range.start, sample_range.stop, blocks)
        random = Random(order_key)  # noqa: S311
        random.shuffle(spans)
        return self._selection.read(spans, random)

    def _find_worker_range(self, rank: int, world: int, worker: int, num_workers: int, *, pad: bool) -> range:
        """Return the range of the selection that one worker of one rank reads.

        Args:
            pad: Extend the rank's range into the next rank's where needed, so that all ranks get equally many samples.

        Raises:
            UserError: If there are fewer samples than ranks.
        """
        samples = range(len(self._selection))
        # All ranks use equally many workers, so that `with_epoch` gives them equally many samples.
        if not (num_workers := min(num_workers, len(samples) // world)):
            raise UserError(f"{len(samples)} samples cannot be split over {world} ranks; use loader(), or fewer ranks")
        rank_range = _split_range(samples, rank, world)

        # With padding, each rank takes the number of samples per rank, rounded up, from its own start. A surplus
        # worker, whose index is not below `num_workers`, gets an empty range.
        return _split_range(
            samples[rank_range.start :][: -(-len(samples) // world)] if pad else rank_range, worker, num_workers
        )

    def __getstate__(self) -> dict[str, Any]:
        """Add the rank and the calling framework, because a spawned worker has neither the process group nor the stack."""
        caller = find_calling_framework()
        rank_and_world = caller.find_effective_rank(*self._given)
        rank_state = {"_given": rank_and_world, "_has_group": has_process_group()} if rank_and_world[1] > 1 else {}
        return vars(self) | rank_state | {"_caller": caller}


def _split_range(samples: range, index: int, num_splits: int) -> range:
    """Split a range into nearly equal consecutive slices, and return the slice at ``index``."""
    return samples[len(samples) * index // num_splits : len(samples) * (index + 1) // num_splits]
