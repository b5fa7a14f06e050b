"""Batches for training, in the order of a plan. Threads read them in advance, into memory that is reused.

Every rank of a run creates a loader with the same plan. The loader's state is the position of the whole run and is the
same on all ranks. A run may resume from it with another number of ranks::

    dataset = ShardedDataset(root, fields, resuming=checkpoint["loader"] if checkpoint else None)
    plan = Plan([DatasetShape(dataset.digest, dataset.shard_sizes)], seed=0, fixed_windows=False)
    consumed = resume(checkpoint["loader"], plan) if checkpoint else 0
    with Loader([dataset], plan, global_batch=512, rank=rank, world=world, consumed=consumed) as loader:
        for batch in loader:
            ...
            checkpoint["loader"] = loader.state()
"""

import json
import math
import weakref
from collections import Counter, deque
from collections.abc import Iterator, Mapping, Sequence
from concurrent.futures import Future, ThreadPoolExecutor
from dataclasses import dataclass, field
from functools import partial
from itertools import chain
from types import TracebackType
from typing import Any

import numpy as np
import numpy.typing as npt
import torch
import torch.distributed

from faceloom.errors import UserError
from faceloom.shards._reading import skipped
from faceloom.shards._reading.faults import DamageLimit
from faceloom.shards._reading.gaps import TakedownGaps, TakenDown
from faceloom.shards.index import DamageError
from faceloom.shards.plan import Plan, rank_positions
from faceloom.shards.reader import ShardedDataset, _make_all_taken_down_error

_MOST_AHEAD = 32
_MOST_REPLACEMENTS = 100
_WAITING_THREADS = 4
"""For each of ``threads``, if they mostly wait for a remote storage."""


def resume(state: Mapping[str, Any], plan: Plan) -> int:
    """The number of positions that the run of ``state`` (:meth:`Loader.state`) had consumed, if ``plan`` continues it.

    ``plan`` gets the windows that the run began with, so give this very object to the :class:`Loader`. Raises
    :class:`UserError` if it does not continue the run, because of other datasets, other weights or another seed.
    """
    plan._adopt_window_mode(state["digest"])
    changed = (
        ", because other datasets are given, or clips were added, left out or taken down (to go on after that, give the "
        "state to ShardedDataset as `resuming`)"
    )
    for name, now, meaning in (("digest", plan.digest, changed), ("seed", plan.seed, "")):
        if state[name] != now:
            raise UserError(
                f"this run cannot be resumed in the same order: the data plan's {name} was {state[name]} and is now "
                f"{now}{meaning}; use the datasets, layers, weights and seed of the run, or start a new one"
            )
    return int(state["consumed"])


class Loader:
    """An endless iterator over the batches of one rank: its share of each ``global_batch`` positions of ``plan``.

    A batch is a dictionary. Arrays are tensors ``[B, *shape]``, other fields are lists. ``__key__`` is the list of clip
    ids and ``__position__`` an int64 tensor ``[B]``. B is ``global_batch / world``. Tensors are in pinned memory if
    ``pin_memory``, which by default is true if CUDA is available. The memory of a batch is reused once nothing refers to
    it.

    The loader starts after the first ``consumed`` positions. ``threads`` read ahead as many batches as fit into
    ``prefetch_mib``, but at least 1 and at most 32. Batches come in order. So does the first error, which ends the loader.
    A remote dataset gets four times as many threads.

    A damaged sample is replaced by the plan's replacement for its position, whichever rank meets it. If the share of these
    exceeds ``max_damaged_share``, :class:`DamageError` is raised (see :class:`faceloom.shards._reading.faults.DamageLimit`).
    A sample that was taken down is replaced in the same way within a minute, and does not count as damage.

    If ``torch.distributed`` is initialised, creating a loader is a collective call. The ranks then check that they follow
    the same plan from the same position, and that their first batches are disjoint. Ranks that share a model must read the
    same samples, so they pass the same ``rank``.

    Raises :class:`UserError` if the datasets do not match the plan or each other, if the batch cannot be divided, or if
    the ranks disagree. Use it in a ``with`` statement, or close it: that ends its threads.
    """

    def __init__(
        self,
        datasets: Sequence[ShardedDataset],
        plan: Plan,
        global_batch: int,
        *,
        rank: int = 0,
        world: int = 1,
        consumed: int = 0,
        threads: int = 2,
        prefetch_mib: int = 512,
        max_damaged_share: float = 0.001,
        pin_memory: bool | None = None,
    ) -> None:
        _check_plan(datasets, plan)
        self._check_fields(datasets)
        self._arrays = _list_nonempty_datasets(datasets)[0].arrays
        self._datasets = tuple(datasets)
        self._left_out = {base: parts for each in datasets for base, parts in each._serialise_left_out().items()}
        self._plan = plan
        self._global_batch = global_batch
        self._rank = rank
        self._world = world
        self._positions = rank_positions(consumed, global_batch, rank, world)
        self._gaps = self._poll_gaps()
        """What was taken down when the pending batches were begun."""
        self._emptied: set[int] = set()
        """The datasets whose samples were all taken down."""
        self._consumed = consumed
        self._limit = DamageLimit(max_damaged_share)
        self._memory = _BatchMemory(torch.cuda.is_available() if pin_memory is None else pin_memory)
        share = global_batch // world
        sample_nbytes = self._estimate_sample_nbytes()
        self._ahead = min(max(1, prefetch_mib * 2**20 // (share * sample_nbytes)), _MOST_AHEAD)
        if torch.distributed.is_available() and torch.distributed.is_initialized():
            first = next(rank_positions(consumed, global_batch, rank, world))
            _prove_agreement(plan, first, global_batch, rank, world)
        self._pending: deque[_PendingBatch] = deque()
        if any(dataset._is_remote for dataset in datasets):
            threads *= _WAITING_THREADS
        self._pool: ThreadPoolExecutor | None = ThreadPoolExecutor(threads, thread_name_prefix="shards-loader")

    def __iter__(self) -> Iterator[dict[str, Any]]:
        return self

    def __next__(self) -> dict[str, Any]:
        if self._pool is None:
            raise RuntimeError("this loader is closed")
        try:
            while True:
                while len(self._pending) <= self._ahead:
                    self._pending.append(self._submit_batch(next(self._positions)))
                pending = self._pending.popleft()
                damages = [messages for row in pending.rows if (messages := row.result())]
                if self._gaps == self._poll_gaps():  # last, because a batch may have waited for any time
                    break
                self._rewind(self._consumed)
            self._limit.count(len(pending.rows), damages)
        except BaseException:
            self.close()
            raise
        self._consumed += self._global_batch
        return pending.batch

    @property
    def served(self) -> int:
        """How many samples this loader has returned."""
        return self._limit.served

    @property
    def replaced(self) -> int:
        """How many of them replaced a damaged one."""
        return self._limit.replaced

    def state(self) -> dict[str, Any]:
        """The position of the run after the batches returned so far: all that :func:`resume` needs.

        It is the same on all ranks, whatever their number. It also names the samples that the datasets leave out, if any.
        """
        state = {"digest": self._plan.digest, "seed": self._plan.seed, "consumed": self._consumed}
        return {**state, skipped.LEFT_OUT_KEY: self._left_out} if self._left_out else state

    def close(self) -> None:
        """End the threads and drop the batches that were read ahead."""
        if self._pool is not None:
            self._pool.shutdown(wait=True, cancel_futures=True)
            self._pool = None
            self._pending.clear()

    def __enter__(self) -> "Loader":
        return self

    def __exit__(self, *_: type[BaseException] | BaseException | TracebackType | None) -> None:
        self.close()

    def _check_fields(self, datasets: Sequence[ShardedDataset]) -> None:
        """Raise :class:`UserError` unless the samples of all datasets fit into one batch."""
        first, *others = _list_nonempty_datasets(datasets)
        for other in others:
            if set(other.fields) != set(first.fields):
                raise UserError(
                    f"{first.root} and {other.root} are read with different fields and cannot share a batch"
                )
            for name in first.arrays:
                if other.arrays[name] != first.arrays[name]:
                    ours = first.arrays[name]
                    theirs = other.arrays[name]
                    raise UserError(
                        f"field {name!r} is {ours[0]} {list(ours[1])} in {first.root} and {theirs[0]} {list(theirs[1])} in "
                        f"{other.root}; one batch cannot hold both: make the datasets with the same configuration"
                    )

    def _estimate_sample_nbytes(self) -> int:
        return max(dataset.sample_nbytes for dataset in self._datasets)

    def _poll_gaps(self) -> list[TakedownGaps]:
        return [dataset._poll_gaps() for dataset in self._datasets]

    def _rewind(self, consumed: int) -> None:
        """Drop what was read ahead, and go on after ``consumed`` positions."""
        while self._pending:
            for row in self._pending.pop().rows:
                row.cancel()
        self._gaps = self._poll_gaps()
        self._consumed = consumed
        self._positions = rank_positions(consumed, self._global_batch, self._rank, self._world)

    def _submit_batch(self, positions: range) -> "_PendingBatch":
        """Let the threads read the samples at ``positions``, each into its row of a new batch."""
        assert self._pool is not None
        batch: dict[str, Any] = {
            "__key__": [""] * len(positions),
            "__position__": torch.arange(positions.start, positions.stop),
        }
        rows = {}
        for name in self._datasets[0].fields:
            if name in self._arrays:
                dtype, shape = self._arrays[name]
                batch[name], rows[name] = self._memory.tensor(len(positions), dtype, shape)
            else:
                batch[name] = [None] * len(positions)
        return _PendingBatch(
            batch,
            [self._pool.submit(self._fill_row, batch, rows, row, position) for row, position in enumerate(positions)],
        )

    def _fill_row(
        self, batch: dict[str, Any], rows: Mapping[str, npt.NDArray[np.uint8]], row: int, position: int
    ) -> list[str]:
        """Read the sample at ``position``, or a replacement. Returns a message for each sample that could not be read."""
        # Messages, not errors: the traceback of an error would refer to this very list, and so keep the batch alive.
        damages: list[str] = []
        own = self._plan.at(position)
        for step in range(len(self._datasets)):  # another dataset helps out only if takedowns have emptied this one
            if (number := (own.dataset + step) % len(self._datasets)) in self._emptied:
                continue
            for draw in chain([] if step else [own], self._plan._draw_replacements(position, number)):
                dataset = self._datasets[draw.dataset]
                try:
                    dataset._read_without_fallback(draw.sample, partial(self._read_row, dataset, batch, rows, row))
                    return damages
                except TakenDown:
                    continue
                except DamageError as error:
                    damages.append(str(error))
                    if len(damages) > _MOST_REPLACEMENTS:
                        raise DamageError(
                            f"{len(damages)} samples in a row are damaged; {error}; for details, run: faceloom verify"
                        ) from None
            if damages:
                raise DamageError(f"all {len(damages)} samples of a dataset are damaged: {damages[0]}")
            self._emptied.add(number)
        raise _make_all_taken_down_error(self._datasets)

    def _read_row(
        self, dataset: ShardedDataset, batch: dict[str, Any], rows: Mapping[str, Any], row: int, sample: int, /
    ) -> None:
        batch["__key__"][row] = dataset.key(sample)
        with dataset._prefetch_sample(sample):
            for name in dataset.fields:
                if name in rows:
                    dataset.read_into(sample, name, rows[name][row])
                else:
                    batch[name][row] = dataset.read_file(sample, name)


@dataclass(frozen=True)
class _PendingBatch:
    """A batch that is being filled, with one task per row."""

    batch: dict[str, Any]
    rows: list[Future[list[str]]]


@dataclass
class _BatchMemory:
    """Memory for batches, reused when a batch no longer exists.

    Fresh memory costs as much as reading, because the kernel clears each page when it is first touched (25 MB batches on
    tmpfs: 213 samples/s into fresh memory, 450 into used memory). PyTorch itself reuses pinned memory.
    """

    pin: bool
    _free: dict[int, list[npt.NDArray[np.uint8]]] = field(default_factory=dict)

    def tensor(
        self, count: int, dtype: torch.dtype, shape: tuple[int, ...]
    ) -> tuple[torch.Tensor, npt.NDArray[np.uint8]]:
        """An uninitialised tensor ``[count, *shape]``, and its bytes as an array ``[count, bytes per row]``."""
        nbytes = count * math.prod(shape) * dtype.itemsize
        if self.pin:
            tensor = torch.empty(nbytes, dtype=torch.uint8, pin_memory=True)
            memory = tensor.numpy()
        else:
            free = self._free.setdefault(nbytes, [])
            block = free.pop() if free else np.empty(nbytes, np.uint8)
            # The tensor keeps this view of the block as long as any tensor shares its storage. When the view is gone, the
            # block is free.
            memory = block[:]
            weakref.finalize(memory, free.append, block).atexit = False
            tensor = torch.from_numpy(memory)
        return tensor.view(dtype).view(count, *shape), memory.reshape(count, -1)


def _list_nonempty_datasets(datasets: Sequence[ShardedDataset]) -> list[ShardedDataset]:
    """The datasets that had a sample left when they were opened. Raises :class:`UserError` if there is none."""
    if not (filled := [each for each in datasets if each.sample_nbytes]):
        raise _make_all_taken_down_error(datasets)
    return filled


def _check_plan(datasets: Sequence[ShardedDataset], plan: Plan) -> None:
    """Raise :class:`UserError` unless the plan was made for these datasets."""
    if [dataset.digest for dataset in datasets] != [shape.digest for shape in plan.datasets]:
        raise UserError(
            f"the plan was made for the datasets {[shape.digest[:12] for shape in plan.datasets]}, but these are "
            f"{[dataset.digest[:12] for dataset in datasets]} ({', '.join(dataset.root for dataset in datasets)})"
        )


def _prove_agreement(plan: Plan, positions: range, global_batch: int, rank: int, world: int) -> None:
    """Compare with all processes what is read first. Raises :class:`UserError` in each of them if that does not match.

    The digest of the plan covers those of the datasets, which determine the clip of every sample number.
    """
    mine = {
        "rank": rank,
        "plan": [plan.digest, plan.seed],
        "batch": [positions.start - rank * len(positions), global_batch, world],
        "draws": [tuple(plan.at(position)) for position in positions],
    }
    everyone: list[Any] = [None] * torch.distributed.get_world_size()
    torch.distributed.all_gather_object(everyone, mine)
    for name, meaning in (("plan", "datasets and seed"), ("batch", "position, global batch and world size")):
        different = sorted({json.dumps(theirs[name]) for theirs in everyone})
        if len(different) > 1:
            raise UserError(f"the ranks do not follow the same plan; their {meaning} are: {'; '.join(different)}")
    draws = {theirs["rank"]: theirs["draws"] for theirs in everyone}
    if sorted(draws) != list(range(world)):
        raise UserError(
            f"{len(everyone)} processes read as the ranks {[theirs['rank'] for theirs in everyone]}, which are not all "
            f"of the {world} ranks: samples would be read twice or not at all; give each process its own rank"
        )
    drawn = Counter(draw for of_rank in draws.values() for draw in of_rank)
    twice = [str(draw) for draw, times in drawn.items() if times > 1]
    if twice:
        raise UserError(f"the ranks' first batches are not disjoint; read more than once: {', '.join(twice[:3])}")
