"""Combines the steps of all ranks for :mod:`faceloom.training.metrics`, and lets them agree when to stop and to save."""

import math
import time
from collections.abc import Iterator
from contextlib import contextmanager

import torch
import torch.distributed as dist

from faceloom.training.metrics import Interval, Metrics, peak_memory_gib
from faceloom.training.position import Position
from faceloom.training.ranks.parallel import World
from faceloom.training.stage import StepResult


class Reporter:
    """Reduces each step over the ranks. Reports after ``every`` steps or ``every_s`` seconds, and after the last step."""

    def __init__(self, metrics: Metrics, every: int, world: World, every_s: float = math.inf) -> None:
        self.saving = False
        """Whether any rank wanted to save after the last step."""
        self._metrics = metrics
        self._every = every
        self._every_s = every_s
        self._world = world
        self._began = time.monotonic()
        self._waited_s = 0.0
        self._steps = 0
        self._sums = torch.zeros(4, dtype=torch.float64)
        self._loss_max = 0.0

    @contextmanager
    def waiting(self) -> Iterator[None]:
        """Counts the time spent inside as waiting for a batch."""
        began = time.monotonic()
        yield
        self._waited_s += time.monotonic() - began

    @contextmanager
    def paused(self) -> Iterator[None]:
        """Excludes the time spent inside from the training speed, for validation and checkpoints."""
        began = time.monotonic()
        yield
        self._began += time.monotonic() - began

    def step(
        self, position: Position, result: StepResult, damaged: int, stop: bool, last: bool, save: bool = False
    ) -> bool:
        """Add the step that led to ``position``. Returns whether any rank was asked to stop. A collective call.

        ``damaged`` is the number of samples that this rank has replaced so far, ``last`` whether the stage ends here, and
        ``save`` whether this rank wants a checkpoint; :attr:`saving` then has the answer of all.
        """
        count = len(result.losses)
        mine = [sum(result.losses), count, result.mean_weight * count, result.above_1 * count, damaged]
        wishes = [stop, save, time.monotonic() - self._began >= self._every_s]
        sums = torch.tensor([*mine, *wishes], dtype=torch.float64, device=self._world.device)
        dist.all_reduce(sums)
        sums = sums.cpu()
        self._sums += sums[:4]
        self._steps += 1
        self._loss_max = max(self._loss_max, sum(result.losses) / count)
        stopping, self.saving, late = map(bool, sums[5:])
        if last or stopping or late or position.stage_step % self._every == 0:
            self._report(position, result, int(sums[4]))
        return stopping

    def _report(self, position: Position, result: StepResult, damaged: int) -> None:
        seconds = time.monotonic() - self._began
        most = torch.tensor(
            [self._loss_max, self._waited_s, seconds, *peak_memory_gib(self._world.device)],
            dtype=torch.float64,
            device=self._world.device,
        )
        dist.all_reduce(most, dist.ReduceOp.MAX)
        loss_max, waited_s, longest_s, memory, reserved = most.tolist()
        loss, samples, weight, above_1 = self._sums.tolist()
        interval = Interval(
            steps=self._steps,
            loss=loss / samples,
            loss_max=loss_max,
            grad_norm=result.grad_norm,
            lr=result.lr,
            samples=int(samples),
            seconds=longest_s,
            data_wait_s=waited_s,
            memory_gib=memory,
            memory_reserved_gib=reserved,
            damaged=damaged,
        )
        self._metrics.log(
            position.step, interval, {"weight/mean": weight / samples, "weight/above_1": above_1 / samples}
        )
        self._began = time.monotonic()
        self._waited_s = 0.0
        self._steps = 0
        self._loss_max = 0.0
        self._sums.zero_()
