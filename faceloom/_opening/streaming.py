"""A selection of samples as a ``WebDataset``."""

import copy
import os
from collections.abc import Iterator
from random import Random
from typing import Any

import torch.utils.data
import webdataset

from faceloom._opening.collating import Meta
from faceloom._opening.notebook import Sample
from faceloom._opening.ranks import find_rank
from faceloom._opening.selection import Selection
from faceloom.errors import UserError
from faceloom.storage.location import is_remote


class SampleStream(webdataset.WebDataset):  # type: ignore[misc]
    """The library's own first stages deal out whole tars, which leaves ranks with unequal shares, or with none."""

    def __init__(self, selection: Selection, seed: int | None, rank: int | None, world: int | None) -> None:
        webdataset.DataPipeline.__init__(self, _Share(selection, seed, rank, world))

    def decode(self, *handlers: Any, **options: Any) -> Any:
        """As in the library, but a ``DataLoader`` can batch ``meta.json``. Videos stay bytes; ``.torch()`` decodes them."""
        return super().decode(*handlers, **options).map(_mark_meta)


def _mark_meta(sample: dict[str, Any]) -> dict[str, Any]:
    if type(meta := sample.get("meta.json")) is dict:
        sample["meta.json"] = Meta(meta)
    return sample


class _Share:
    """The first stage: the samples of this rank and worker."""

    def __init__(self, selection: Selection, seed: int | None, rank: int | None, world: int | None) -> None:
        find_rank(rank, world)
        self._process = os.getpid()
        self._selection, self._seed, self._given, self._passes = selection, seed, (rank, world), 0

    def __call__(self) -> Iterator[Sample]:
        worker = torch.utils.data.get_worker_info()
        share = self._find_share(*((worker.id, worker.num_workers) if worker else (0, 1)))
        if self._process != os.getpid() and is_remote(self._selection.root):
            # The connections of fsspec do not survive a fork. A copied path makes new ones.
            self._selection, self._process = copy.deepcopy(self._selection), os.getpid()
        if self._seed is None:
            return self._selection.read(self._selection.slice(share.start, share.stop))
        # The shares depend on the seed alone, so they stay apart even if ranks are in different passes.
        parts = list(self._selection.sizes)
        Random(self._seed).shuffle(parts)  # noqa: S311
        spans = self._selection.slice(share.start, share.stop, parts)
        # A worker that is started for each epoch counts no passes, but gets a new seed.
        self._passes += 1
        random = Random(f"{self._seed} {self._passes} {worker and worker.seed}")  # noqa: S311
        random.shuffle(spans)
        return self._selection.read(spans, random)

    def _find_share(self, worker: int, workers: int) -> range:
        rank, world = find_rank(*self._given)
        # All ranks use equally many workers, so that `with_epoch` gives them equally many samples.
        if not (workers := min(workers, len(self._selection) // world)):
            raise UserError(
                f"{len(self._selection)} samples cannot be split over {world} ranks; use loader(), or fewer ranks"
            )
        return _divide(_divide(range(len(self._selection)), rank, world), worker, workers)

    def __getstate__(self) -> dict[str, Any]:
        """A spawned worker has no process group to ask."""
        found = find_rank(*self._given)
        return vars(self) | ({"_given": found} if found[1] > 1 else {})


def _divide(samples: range, number: int, count: int) -> range:
    return samples[len(samples) * number // count : len(samples) * (number + 1) // count]
