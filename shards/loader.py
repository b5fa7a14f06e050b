"""Load training batches in the order of a plan. Threads read them ahead, into memory that is reused.

A *plan* (:class:`Plan`) assigns a sample to each *position* 0, 1, 2, … of a run. Every rank creates a loader with the
same plan. The loader's state is the position of the whole run, and is the same on all ranks. A run may resume from it
with another number of ranks::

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
from faceloom.shards.index import DamageError
from faceloom.shards.plan import Plan, rank_positions
from faceloom.shards.reader import ShardedDataset, make_all_taken_down_error
from faceloom.shards.reading import skipped
from faceloom.shards.reading.faults import DamageLimit
from faceloom.shards.reading.gaps import TakedownGaps, TakenDown

_MAX_PREFETCH_BATCHES = 32
_MAX_REPLACEMENTS = 100
"""How many damaged samples may be skipped at one position before the loader gives up."""
_REMOTE_THREAD_FACTOR = 4
"""Multiplies the number of threads if a dataset is remote, because they then mostly wait for the storage."""


def resume(state: Mapping[str, Any], plan: Plan) -> int:
    """Check that ``plan`` continues a saved run, and return the number of positions that the run had consumed.

    Args:
        state: The result of :meth:`Loader.state`.
        plan: It is switched in place to the shuffle windows that the run began with (see ``fixed_windows`` of
            :class:`Plan`), so pass this same object to the :class:`Loader`.

    Raises:
        UserError: If the plan has other datasets, other weights or another seed than the run.
    """
    # The digest depends on how many shards are shuffled together, so the plan must take over the run's choice before it
    # is compared.
    plan.adopt_window_mode(state["digest"])
    digest_explanation = (
        ", because the datasets differ, or samples were added, excluded or taken down (to resume anyway, pass the "
        "state to ShardedDataset as `resuming`)"
    )
    for name, current_value, explanation in (("digest", plan.digest, digest_explanation), ("seed", plan.seed, "")):
        if state[name] != current_value:
            raise UserError(
                f"this run cannot be resumed in the same order: the data plan's {name} was {state[name]} and is now "
                f"{current_value}{explanation}; use the datasets, layers, weights and seed of the run, or start a new one"
            )
    return int(state["consumed"])


class Loader:
    """An endless iterator over the batches of one rank, which gets an equal slice of each global batch of ``plan``.

    A batch is a dictionary with ``B = global_batch / world`` samples. Arrays are tensors ``[B, *shape]``, and other
    fields are lists. ``__key__`` is the list of sample ids, and ``__position__`` is an int64 tensor ``[B]``. The memory
    of a batch is reused once nothing refers to it. Batches come in order. So does the first error, which closes the
    loader.

    A damaged sample is replaced with the plan's replacement for its position, whichever rank meets it. A sample that
    was taken down is replaced in the same way within a minute, and does not count as damage.

    If ``torch.distributed`` is initialised, creating a loader is a collective call. The ranks then check that they
    follow the same plan from the same position, and that their first batches are disjoint.

    Use the loader in a ``with`` statement, or call :meth:`close`, to end its threads.

    Args:
        rank: The data-parallel rank. Processes that share a model must read the same samples, so they pass the same
            value.
        world: The number of data-parallel ranks.
        consumed: The number of positions to skip, counted over all ranks. See :func:`resume`.
        threads: The number of reading threads. It is multiplied by four if a dataset is remote.
        prefetch_mib: The memory for batches that are read ahead. At least 1 batch is read ahead, and at most 32.
        max_damaged_share: The fraction of damaged samples above which iterating raises :class:`DamageError`. See
            :class:`faceloom.shards.reading.faults.DamageLimit`.
        pin_memory: Whether tensors are in pinned memory. By default they are if CUDA is available.

    Raises:
        UserError: If the datasets do not match the plan or each other, if the batch cannot be divided equally, or if
            the ranks disagree.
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
        self.check_fields(datasets)
        self._arrays = list_nonempty_datasets(datasets)[0].arrays
        self._datasets = tuple(datasets)

        # The samples that the datasets skip, such as those dropped in review, by dataset checksum and then by tar. They
        # go into the state, so that a resumed run skips the same ones and keeps its numbering, whatever is decided
        # later.
        self._left_out = {
            checksum: blocks for dataset in datasets for checksum, blocks in dataset.serialise_left_out().items()
        }
        self._plan = plan
        self.global_batch = global_batch
        self.rank = rank
        self.world = world
        self._positions = rank_positions(consumed, global_batch, rank, world)
        self.gaps = self.poll_gaps()
        """For each dataset, what had been taken down when the pending batches were submitted."""
        self._emptied_datasets: set[int] = set()
        """The indices of the datasets whose samples were all taken down."""
        self.consumed = consumed
        self._limit = DamageLimit(max_damaged_share)
        self.memory = _BatchMemory(torch.cuda.is_available() if pin_memory is None else pin_memory)
        local_batch = global_batch // world
        sample_nbytes = self.estimate_sample_nbytes()
        self._num_prefetch_batches = min(
            max(1, prefetch_mib * 2**20 // (local_batch * sample_nbytes)), _MAX_PREFETCH_BATCHES
        )
        if torch.distributed.is_available() and torch.distributed.is_initialized():
            first_positions = next(rank_positions(consumed, global_batch, rank, world))
            _check_ranks_agree(plan, first_positions, global_batch, rank, world)
        self._pending: deque[PendingBatch] = deque()
        if any(dataset.is_remote for dataset in datasets):
            threads *= _REMOTE_THREAD_FACTOR
        self.pool: ThreadPoolExecutor | None = ThreadPoolExecutor(threads, thread_name_prefix="shards-loader")

    def __iter__(self) -> Iterator[dict[str, Any]]:
        return self

    def __next__(self) -> dict[str, Any]:
        if self.pool is None:
            raise RuntimeError("this loader is closed")
        try:
            while True:
                while len(self._pending) <= self._num_prefetch_batches:
                    self._pending.append(self.submit_batch(next(self._positions)))
                pending = self._pending.popleft()
                damages = [messages for row in pending.rows if (messages := row.result())]

                # Check for takedowns last, because the batch may have waited in the queue for any length of time.
                if self.gaps == self.poll_gaps():
                    break

                # A takedown has changed a dataset. This batch and the queued ones may hold removed samples, so read
                # them all again.
                self.rewind(self.consumed)
            self._limit.count(len(pending.rows), damages)
        except BaseException:
            self.close()
            raise
        self.consumed += self.global_batch
        return pending.batch

    @property
    def served(self) -> int:
        """The number of samples that this loader has returned."""
        return self._limit.served

    @property
    def replaced(self) -> int:
        """The number of returned samples that replaced a damaged one."""
        return self._limit.replaced

    def state(self) -> dict[str, Any]:
        """Return all that :func:`resume` needs to continue the run after the batches returned so far.

        The state is the same on all ranks, whatever their number. It also lists the samples that the datasets leave
        out, if any.
        """
        state = {"digest": self._plan.digest, "seed": self._plan.seed, "consumed": self.consumed}
        return {**state, skipped.LEFT_OUT_KEY: self._left_out} if self._left_out else state

    def close(self) -> None:
        """End the threads and drop the batches that were read ahead."""
        if self.pool is not None:
            self.pool.shutdown(wait=True, cancel_futures=True)
            self.pool = None
            self._pending.clear()

    def __enter__(self) -> "Loader":
        return self

    def __exit__(self, *_: type[BaseException] | BaseException | TracebackType | None) -> None:
        self.close()

    def check_fields(self, datasets: Sequence[ShardedDataset]) -> None:
        """Raise :class:`UserError` unless the non-empty datasets have the same fields, with the same dtypes and shapes."""
        first, *others = list_nonempty_datasets(datasets)
        for other in others:
            if set(other.fields) != set(first.fields):
                raise UserError(
                    f"{first.root} and {other.root} are read with different fields and cannot share a batch"
                )
            for name in first.arrays:
                if other.arrays[name] != first.arrays[name]:
                    first_spec = first.arrays[name]
                    other_spec = other.arrays[name]
                    raise UserError(
                        f"field {name!r} is {first_spec[0]} {list(first_spec[1])} in {first.root} and "
                        f"{other_spec[0]} {list(other_spec[1])} in "
                        f"{other.root}; one batch cannot contain both: build the datasets with the same configuration"
                    )

    def estimate_sample_nbytes(self) -> int:
        """Return the largest of the datasets' mean sample sizes."""
        return max(dataset.sample_nbytes for dataset in self._datasets)

    def poll_gaps(self) -> list[TakedownGaps]:
        """Return, for each dataset, what takedowns have removed. An entry is a new object if that has changed."""
        return [dataset.poll_gaps() for dataset in self._datasets]

    def rewind(self, consumed: int) -> None:
        """Drop the batches that were read ahead, and continue after ``consumed`` positions."""
        while self._pending:
            for row in self._pending.pop().rows:
                row.cancel()
        self.gaps = self.poll_gaps()
        self.consumed = consumed
        self._positions = rank_positions(consumed, self.global_batch, self.rank, self.world)

    def submit_batch(self, positions: range) -> "PendingBatch":
        """Allocate a batch, and submit one task per position that reads a sample into its row."""
        assert self.pool is not None
        batch: dict[str, Any] = {
            "__key__": [""] * len(positions),
            "__position__": torch.arange(positions.start, positions.stop),
        }
        buffers = {}
        for name in self._datasets[0].fields:
            if name in self._arrays:
                dtype, shape = self._arrays[name]
                batch[name], buffers[name] = self.memory.tensor(len(positions), dtype, shape)
            else:
                batch[name] = [None] * len(positions)
        return PendingBatch(
            batch,
            [self.pool.submit(self.fill_row, batch, buffers, row, position) for row, position in enumerate(positions)],
        )

    def fill_row(
        self, batch: dict[str, Any], buffers: Mapping[str, npt.NDArray[np.uint8]], row: int, position: int
    ) -> list[str]:
        """Read the sample at ``position`` into one row of a batch, or a replacement if it is damaged or was taken down.

        Args:
            buffers: For each array field, the memory of its batch tensor as ``[B, bytes per row]``.

        Returns:
            A message for each damaged sample that was tried.

        Raises:
            DamageError: If too many replacements in a row are damaged, or all that the dataset has.
            UserError: If all samples of all datasets were taken down.
        """
        # Collect messages instead of errors. An error's traceback would refer to this list, and so keep the batch
        # alive.
        damages: list[str] = []
        planned_draw = self._plan.at(position)

        # Move on to another dataset only if takedowns have emptied the planned one.
        for step in range(len(self._datasets)):
            if (dataset_index := (planned_draw.dataset + step) % len(self._datasets)) in self._emptied_datasets:
                continue

            # Try the planned sample, if this is its dataset, and then the dataset's other samples in an order that is
            # fixed for this position.
            for draw in chain([] if step else [planned_draw], self._plan.draw_replacements(position, dataset_index)):
                dataset = self._datasets[draw.dataset]

                # Bypass the substitute that the dataset would choose for a removed sample, so that the plan chooses it.
                try:
                    dataset.read_without_fallback(draw.sample, partial(self.read_row, dataset, batch, buffers, row))
                    return damages
                except TakenDown:
                    continue
                except DamageError as error:
                    damages.append(str(error))
                    if len(damages) > _MAX_REPLACEMENTS:
                        raise DamageError(
                            f"{len(damages)} samples in a row are damaged; {error}; for details, run: faceloom verify"
                        ) from None

            # The dataset is exhausted. If none of its samples was damaged, all were taken down.
            if damages:
                raise DamageError(f"all {len(damages)} samples of a dataset are damaged: {damages[0]}")
            self._emptied_datasets.add(dataset_index)
        raise make_all_taken_down_error(self._datasets)

    def read_row(
        self, dataset: ShardedDataset, batch: dict[str, Any], rows: Mapping[str, Any], row: int, sample: int, /
    ) -> None:
        """Read the id and all fields of sample number ``sample`` into one row of ``batch``.

        Args:
            rows: For each array field, the memory of its batch tensor as ``[B, bytes per row]``.
        """
        batch["__key__"][row] = dataset.key(sample)

        # For a remote dataset, this fetches all fields together, in few requests.
        with dataset.prefetch_sample(sample):
            for name in dataset.fields:
                if name in rows:
                    dataset.read_into(sample, name, rows[name][row])
                else:
                    batch[name][row] = dataset.read_file(sample, name)


@dataclass(frozen=True)
class PendingBatch:
    """A batch that is being filled.

    Attributes:
        rows: One task per row. Each returns the messages about the damaged samples that it met.
    """

    batch: dict[str, Any]
    rows: list[Future[list[str]]]


@dataclass
class _BatchMemory:
    """Allocates batch tensors, and reuses their memory once nothing refers to them.

    Fresh memory costs as much as reading, because the kernel clears each page when it is first touched (25 MB batches
    on tmpfs: 213 samples/s into fresh memory, 450 into used memory). Pinned memory needs no such pool, because PyTorch
    itself reuses it.
    """

    pin: bool
    _free: dict[int, list[npt.NDArray[np.uint8]]] = field(default_factory=dict)

    def tensor(
        self, count: int, dtype: torch.dtype, shape: tuple[int, ...]
    ) -> tuple[torch.Tensor, npt.NDArray[np.uint8]]:
        """Return an uninitialised tensor ``[count, *shape]``, and a view of its bytes as an array
        ``[count, bytes per row]``.
        """
        nbytes = count * math.prod(shape) * dtype.itemsize
        if self.pin:
            tensor = torch.empty(nbytes, dtype=torch.uint8, pin_memory=True)
            memory = tensor.numpy()
        else:
            free_buffers = self._free.setdefault(nbytes, [])
            buffer = free_buffers.pop() if free_buffers else np.empty(nbytes, np.uint8)
            # The tensor keeps this view of the buffer as long as any tensor shares its storage. When the view is gone,
            # the buffer is free.
            memory = buffer[:]
            weakref.finalize(memory, free_buffers.append, buffer).atexit = False
            tensor = torch.from_numpy(memory)
        return tensor.view(dtype).view(count, *shape), memory.reshape(count, -1)


def list_nonempty_datasets(datasets: Sequence[ShardedDataset]) -> list[ShardedDataset]:
    """Return the datasets that had a sample left when they were opened. Raise :class:`UserError` if there is none."""
    # The length would not tell, because it includes the gaps. `sample_nbytes` is 0 if there are only gaps.
    if not (nonempty_datasets := [dataset for dataset in datasets if dataset.sample_nbytes]):
        raise make_all_taken_down_error(datasets)
    return nonempty_datasets


def _check_plan(datasets: Sequence[ShardedDataset], plan: Plan) -> None:
    """Raise :class:`UserError` unless the plan was made for these datasets."""
    if [dataset.digest for dataset in datasets] != [shape.digest for shape in plan.datasets]:
        raise UserError(
            f"the plan was made for the datasets {[shape.digest[:12] for shape in plan.datasets]}, but these are "
            f"{[dataset.digest[:12] for dataset in datasets]} ({', '.join(dataset.root for dataset in datasets)})"
        )


def _check_ranks_agree(plan: Plan, positions: range, global_batch: int, rank: int, world: int) -> None:
    """Check that all processes follow the same plan from the same position, and read disjoint first batches.

    This is a collective call. Comparing sample numbers is enough, because the plan's digest covers the digests of the
    datasets, which determine the sample behind every number.

    Args:
        positions: The positions of this rank's first batch.

    Raises:
        UserError: In every process, if they disagree, or if their ranks are not exactly 0 to ``world - 1``.
    """
    # The first value of `batch` is where the global batch starts, which must be the same on all ranks.
    local_report = {
        "rank": rank,
        "plan": [plan.digest, plan.seed],
        "batch": [positions.start - rank * len(positions), global_batch, world],
        "draws": [tuple(plan.at(position)) for position in positions],
    }
    reports: list[Any] = [None] * torch.distributed.get_world_size()
    torch.distributed.all_gather_object(reports, local_report)
    for name, meaning in (("plan", "datasets and seed"), ("batch", "position, global batch and world size")):
        distinct_values = sorted({json.dumps(report[name]) for report in reports})
        if len(distinct_values) > 1:
            raise UserError(f"the ranks do not follow the same plan; their {meaning} are: {'; '.join(distinct_values)}")

    # Processes that share a model have the same rank, and count once.
    draws_by_rank = {report["rank"]: report["draws"] for report in reports}
    if sorted(draws_by_rank) != list(range(world)):
        raise UserError(
            f"{len(reports)} processes read as the ranks {[report['rank'] for report in reports]}, which are not all "
            f"of the {world} ranks: samples would be read twice or not at all; give each process its own rank"
        )
    draw_counts = Counter(draw for rank_draws in draws_by_rank.values() for draw in rank_draws)
    repeated_draws = [str(draw) for draw, count in draw_counts.items() if count > 1]
    if repeated_draws:
        raise UserError(
            f"the ranks' first batches are not disjoint; read more than once: {', '.join(repeated_draws[:3])}"
        )
