"""A selection of samples as a ``WebDataset``."""

import copy
import os
from collections.abc import Iterator
from itertools import islice
from random import Random
from typing import Any

import torch.utils.data
import webdataset

from faceloom._opening.collating import MetaDict
from faceloom._opening.notebook import NotebookSample
from faceloom._opening.ranks import CallingFramework, EpochCounter, find_calling_framework, find_rank, has_process_group
from faceloom._opening.selection import SelectedSamples
from faceloom.errors import UserError
from faceloom.storage.location import is_remote


class SampleStream(webdataset.WebDataset):  # type: ignore[misc]
    """The library's own first stages deal out whole tars, which leaves ranks with unequal shares, or with none."""

    def __init__(self, selection: SelectedSamples, seed: int | None, rank: int | None, world: int | None) -> None:
        webdataset.DataPipeline.__init__(self, _Share(selection, seed, rank, world))

    def set_epoch(self, epoch: int) -> None:
        """Choose the order of the next pass. Call it before each, because workers count in their own copies."""
        self.pipeline[0].epochs.set(epoch)

    def __iter__(self) -> Any:
        self.pipeline[0].begin()
        return super().__iter__()

    def decode(self, *handlers: Any, **options: Any) -> Any:
        """As in the library, but a ``DataLoader`` can batch ``meta.json``. Videos stay bytes; ``.torch()`` decodes them."""
        return super().decode(*handlers, **options).map(_mark_meta)


def _mark_meta(sample: dict[str, Any]) -> dict[str, Any]:
    if type(meta := sample.get("meta.json")) is dict:
        sample["meta.json"] = MetaDict(meta)
    return sample


class _Share:
    """The first stage: the samples of this rank and worker."""

    def __init__(self, selection: SelectedSamples, seed: int | None, rank: int | None, world: int | None) -> None:
        find_rank(rank, world)
        self._process = os.getpid()
        self._selection = selection
        self._seed = seed
        self._given = (rank, world)
        self._passes = 0
        self.epochs = EpochCounter()
        self._order = ""
        self._caller, self._has_group = CallingFramework(), False
        """What the parent of a spawned worker has found."""
        self._reader = CallingFramework()

    def begin(self) -> None:
        """Start an epoch. With ``with_epoch``, it may have several passes."""
        found = find_calling_framework()
        caller = found if found.framework else self._caller
        self._reader = CallingFramework(
            splits=found.splits or caller.splits, is_prepared=found.is_prepared or caller.is_prepared
        )
        epoch = self.epochs.begin(caller)
        if caller.framework or self.epochs.was_set:
            self._order = f"epoch {epoch}"
            self._passes = 0

    def __call__(self) -> Iterator[NotebookSample]:
        worker = torch.utils.data.get_worker_info()
        rank, world = self._reader.find_effective_rank(*self._given, reads=True)
        # A rank with a step more than the others would wait for them until the timeout.
        pads = world > 1 and (self._has_group or has_process_group())
        share = self._find_worker_range(
            rank, world, *((worker.id, worker.num_workers) if worker else (0, 1)), pads=pads
        )
        if self._process != os.getpid() and is_remote(self._selection.root):
            # The connections of fsspec do not survive a fork. A copied path makes new ones.
            self._selection, self._process = copy.deepcopy(self._selection), os.getpid()
        # A worker that is started for each epoch counts no passes, but gets a new seed.
        self._passes += 1
        order = f"{self._seed} {self._passes} {self._order or (worker and worker.seed)}"
        lacking = len(share)
        for sample in self._read(share, order):
            lacking -= 1
            yield sample
        if pads and lacking:  # after a takedown
            yield from islice(self._read(range(len(self._selection)), f"{order} {share}"), lacking)

    def _read(self, share: range, order: str) -> Iterator[NotebookSample]:
        if self._seed is None:
            return self._selection.read(self._selection.slice(share.start, share.stop))
        # The shares depend on the seed alone, so they stay apart even if ranks are in different passes.
        parts = list(self._selection.sizes)
        Random(self._seed).shuffle(parts)  # noqa: S311
        spans, random = self._selection.slice(share.start, share.stop, parts), Random(order)  # noqa: S311
        random.shuffle(spans)
        return self._selection.read(spans, random)

    def _find_worker_range(self, rank: int, world: int, worker: int, workers: int, *, pads: bool) -> range:
        samples = range(len(self._selection))
        # All ranks use equally many workers, so that `with_epoch` gives them equally many samples.
        if not (workers := min(workers, len(samples) // world)):
            raise UserError(f"{len(samples)} samples cannot be split over {world} ranks; use loader(), or fewer ranks")
        own = _divide(samples, rank, world)
        return _divide(samples[own.start :][: -(-len(samples) // world)] if pads else own, worker, workers)

    def __getstate__(self) -> dict[str, Any]:
        """A spawned worker has neither the process group nor the stack."""
        caller = find_calling_framework()
        found = caller.find_effective_rank(*self._given)
        known = {"_given": found, "_has_group": has_process_group()} if found[1] > 1 else {}
        return vars(self) | known | {"_caller": caller}


def _divide(samples: range, number: int, count: int) -> range:
    return samples[len(samples) * number // count : len(samples) * (number + 1) // count]
