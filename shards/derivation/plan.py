"""Describe a run over the stored samples of a dataset: which blocks are left, and which workers process them."""

import math
from abc import ABC, abstractmethod
from collections.abc import Callable, Iterator, Mapping
from dataclasses import dataclass
from pathlib import Path
from typing import ClassVar

from faceloom.runtime.pools.workers import PoolConfig
from faceloom.runtime.workload import Workload
from faceloom.shards.dataset import DatasetRecord
from faceloom.shards.derivation.samples import get_base_files
from faceloom.storage.transfers import StorageConfig, current
from faceloom.storage.urls import is_remote


@dataclass(frozen=True, kw_only=True)
class SampleWorkers:
    """The workers of a run over stored samples.

    Attributes:
        name: The name of the pool in logs, metrics and stored failures.
        worker_class: Created once in each worker, from ``arguments``. Its method ``process`` takes a sample, and
            returns a small result together with the encoded fields, or with None if there are none.
        config: The resources that each worker reserves, and its time limit per sample.
        count: Returns the number of workers for a cluster's total resources, or raises ``UserError`` if none fits.
        remedies: The advice for a sample on which workers were lost, by the name of the error. The empty name stands
            for all other errors.
        uses_gpu: Whether the workers run a model that a GPU makes faster, even if they reserve none.
        wait_s: How long the run may have work but no worker before it ends.
        memory_mib: The resident memory beyond which a worker abandons its sample.
        recycle_after: The number of samples after which a worker is replaced.
        fields_nbytes: An upper estimate of the size of one sample's encoded fields.
        held_mib: The memory for encoded fields that are not written yet.
    """

    name: str
    worker_class: type
    arguments: tuple[object, ...]
    config: PoolConfig
    count: Callable[[Mapping[str, float]], int]
    remedies: Mapping[str, str]
    uses_gpu: bool
    wait_s: float
    memory_mib: int | None = None
    recycle_after: int | None = None
    fields_nbytes: int = 0
    held_mib: float = math.inf


@dataclass(frozen=True, kw_only=True)
class SamplePlan[SampleT](ABC):
    """A validated plan for computing one layer or measure for the samples that lack it.

    Attributes:
        dataset: The dataset's folder.
        base: The dataset's record.
        done: The numbers of the blocks that are already committed.
    """

    dataset: Path
    base: DatasetRecord
    done: frozenset[int]

    command: ClassVar[str]
    """The name of the command, for the lease, the log and the metrics."""

    @property
    @abstractmethod
    def stored_name(self) -> str:
        """The name under which the results are stored."""

    @property
    @abstractmethod
    def activity(self) -> str:
        """What the progress display calls the work, such as "adding flow"."""

    @property
    @abstractmethod
    def workers(self) -> SampleWorkers:
        """The workers that process the samples."""

    @abstractmethod
    def blocks_left(self) -> Iterator[tuple[int, list[SampleT]]]:
        """Yield the number and the samples of each block that is not done.

        Raises:
            UserError: If an index is unreadable, or is not the one that ``dataset.json`` lists.
        """

    @abstractmethod
    def fetch_models(self) -> None:
        """Download the workers' models in this process, so that the user sees the progress or the error."""

    @property
    def workload(self) -> Workload:
        """The size of the remaining work, which decides whether it needs a Ray cluster."""
        workers = self.workers
        return Workload(
            self.samples_left,
            item_mib=workers.fields_nbytes / 2**20,
            has_remote_files=is_remote(self.dataset),
            wants_gpus=workers.uses_gpu or bool(workers.config.needs.get("GPU")),
        )

    @property
    def storage(self) -> StorageConfig:
        """The settings for retrying remote transfers. By default, they are those that are already in force."""
        return current().config

    @property
    def log_context(self) -> dict[str, str]:
        """The fields that each line of the run's log has."""
        return {"command": self.command}

    @property
    def blocks(self) -> range:
        """The numbers of all blocks of the dataset."""
        return range(self.base.manifest.blocks)

    @property
    def left(self) -> tuple[int, ...]:
        """The numbers of the blocks that are not done."""
        return tuple(block for block in self.blocks if block not in self.done)

    @property
    def finished(self) -> bool:
        """Whether nothing is left to compute."""
        return not self.left

    @property
    def samples(self) -> int:
        """The number of samples in the dataset."""
        return sum(file.samples for file in get_base_files(self.base).values())

    @property
    def samples_done(self) -> int:
        """The number of samples in the blocks that are done."""
        files = get_base_files(self.base)
        return sum(files[block].samples for block in self.done)

    @property
    def samples_left(self) -> int:
        """The number of samples in the blocks that are not done."""
        return self.samples - self.samples_done
