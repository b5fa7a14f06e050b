"""Aggregate the results of training steps over all ranks, and pass them to :mod:`faceloom.training.reports.metrics`.

The same all-reduce lets the ranks agree on when to stop and when to save a checkpoint.
"""

import math
import time
from collections.abc import Iterator
from contextlib import contextmanager

import torch
import torch.distributed as dist

from faceloom.training.distributed.parallel import World
from faceloom.training.position import Position
from faceloom.training.reports.metrics import Interval, Metrics, peak_memory_gib
from faceloom.training.stage import StepResult


class Reporter:
    """Reduces the results of each step over the ranks, and periodically reports them.

    It reports every ``every`` steps of a stage, after ``every_s`` seconds without a report, and when the stage ends or
    the run stops.
    """

    def __init__(self, metrics: Metrics, every: int, world: World, every_s: float = math.inf) -> None:
        self.saving = False
        """Whether any rank asked for a checkpoint in the latest call of :meth:`step`."""
        self._metrics = metrics
        self._every = every
        self._every_s = every_s
        self._world = world
        self._began = time.monotonic()
        """When the current report's interval began, on the monotonic clock. :meth:`paused` moves it forward."""
        self._waited_s = 0.0
        self._steps = 0
        self._sums = torch.zeros(4, dtype=torch.float64)
        """The totals since the last report: loss, number of samples, mean loss weight, and fraction of weights above 1."""
        self._loss_max = 0.0

    @contextmanager
    def waiting(self) -> Iterator[None]:
        """Count the time spent in this context as waiting for a batch."""
        start_time = time.monotonic()
        yield
        self._waited_s += time.monotonic() - start_time

    @contextmanager
    def paused(self) -> Iterator[None]:
        """Exclude the time spent in this context, as for validation and checkpoints, from the training speed."""
        start_time = time.monotonic()
        yield
        self._began += time.monotonic() - start_time

    def step(
        self, position: Position, result: StepResult, damaged: int, stop: bool, last: bool, save: bool = False
    ) -> bool:
        """Add the results of one step, and report if that is due. All ranks must call this together.

        Args:
            position: The run's position after the step.
            damaged: The number of unreadable samples that this rank has replaced so far.
            stop: Whether this rank was asked to stop.
            last: Whether this step ends the stage.
            save: Whether this rank wants a checkpoint. :attr:`saving` then says whether any rank does.

        Returns:
            Whether any rank was asked to stop.
        """
        # One all-reduce carries both the statistics and the flags. The sum of a flag is non-zero if any rank has set
        # it.
        num_samples = len(result.losses)
        local_sums = [
            sum(result.losses),
            num_samples,
            result.mean_weight * num_samples,
            result.above_1 * num_samples,
            damaged,
        ]
        local_flags = [stop, save, time.monotonic() - self._began >= self._every_s]
        sums = torch.tensor([*local_sums, *local_flags], dtype=torch.float64, device=self._world.device)
        dist.all_reduce(sums)
        sums = sums.cpu()

        # The first four entries add up over the steps. Entry 4, the damaged samples, is already a running total, and
        # the flags follow it.
        self._sums += sums[:4]
        self._steps += 1
        self._loss_max = max(self._loss_max, sum(result.losses) / num_samples)
        should_stop, self.saving, is_report_due = map(bool, sums[5:])
        if last or should_stop or is_report_due or position.stage_step % self._every == 0:
            self._report(position, result, int(sums[4]))
        return should_stop

    def _report(self, position: Position, result: StepResult, num_damaged: int) -> None:
        """Log the statistics since the last report, and reset them. All ranks must call this together."""
        seconds = time.monotonic() - self._began
        maxima = torch.tensor(
            [self._loss_max, self._waited_s, seconds, *peak_memory_gib(self._world.device)],
            dtype=torch.float64,
            device=self._world.device,
        )
        dist.all_reduce(maxima, dist.ReduceOp.MAX)
        loss_max, waited_s, longest_s, memory_gib, reserved_gib = maxima.tolist()
        loss_sum, num_samples, weight_sum, above_1_sum = self._sums.tolist()

        interval = Interval(
            steps=self._steps,
            loss=loss_sum / num_samples,
            loss_max=loss_max,
            grad_norm=result.grad_norm,
            lr=result.lr,
            samples=int(num_samples),
            seconds=longest_s,
            data_wait_s=waited_s,
            memory_gib=memory_gib,
            memory_reserved_gib=reserved_gib,
            damaged=num_damaged,
        )
        self._metrics.log(
            position.step,
            interval,
            {"weight/mean": weight_sum / num_samples, "weight/above_1": above_1_sum / num_samples},
        )

        self._began = time.monotonic()
        self._waited_s = 0.0
        self._steps = 0
        self._loss_max = 0.0
        self._sums.zero_()
