"""Supervise a run: hold the lease on its output, handle SIGTERM, and report its progress.

Progress goes to the lease's file for ``faceloom status``, and also to Prometheus, the log and the display.
"""

import logging
import time
from collections.abc import Callable, Mapping
from contextlib import ExitStack
from pathlib import Path
from types import TracebackType
from typing import Any

from faceloom.runtime.failures import Failure
from faceloom.runtime.jobs.lease import Lease
from faceloom.runtime.jobs.metrics import RunMetrics
from faceloom.runtime.jobs.termination import SIGTERM_EXIT_CODE, SigtermHandler
from faceloom.runtime.logs import JSON_ONLY, choose_level
from faceloom.runtime.nodes.needs import NodeRequirement, requirement_scope
from faceloom.runtime.progress import Progress
from faceloom.storage.runs import run_as_driver
from faceloom.storage.transfers import current

logger = logging.getLogger(__name__)

_LOG_EVERY_S = 10.0


class Watch:
    """A context manager that supervises one run of a command, and holds its :class:`Lease`.

    Within the block, storage outages are waited out, and the nodes of a cluster must be able to write to the output.
    SIGTERM ends the run as Ctrl-C does, and then the process with exit code 143.

    Args:
        command: The name of the command.
        lease: The lease, or the path of its file.
        output: The folder that the run writes to, which also names the run in metrics and logs.
        show: Called to display the progress.
    """

    def __init__(self, command: str, lease: Path | Lease, output: Path, show: Callable[[Progress], None]) -> None:
        self.command = command
        self.output = str(output)
        self._lease = lease if isinstance(lease, Lease) else Lease(lease, command)
        self._show = show
        self._progress: Progress | None = None
        self._logged_at = time.monotonic()
        self.needs = [NodeRequirement.from_path("output", output)]
        self.started_metrics: RunMetrics | None = None

    def __enter__(self) -> "Watch":
        with ExitStack() as stack:
            # Make this process wait for up to `storage.wait_s` when remote storage is out of service.
            stack.enter_context(run_as_driver(current().config.wait_s))
            stack.enter_context(self._lease)

            # Make each node of a cluster prove that it can write to the output before it gets work.
            stack.enter_context(requirement_scope(*self.needs))
            self._termination = stack.enter_context(SigtermHandler())
            self._entered = stack.pop_all()
        logger.info("%s of %s started", self.command, self.output)
        return self

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        error_suffix = "" if error is None else f" ({type(error).__name__}: {error})"

        # `JSON_ONLY` keeps the line out of the human-readable log.
        totals = self._count_progress() | JSON_ONLY
        logger.log(choose_level(error), "%s of %s ended%s", self.command, self.output, error_suffix, extra=totals)
        self._entered.__exit__(kind, error, trace)
        if self._termination.received:  # A CLI command never gets here, because it handles the signal itself.
            raise SystemExit(SIGTERM_EXIT_CODE) from None

    @property
    def metrics(self) -> RunMetrics:
        """The metrics of the run. They are discarded unless Ray is connected when they are first used."""
        if self.started_metrics is None:
            self.started_metrics = RunMetrics(self.command, self.output)
        return self.started_metrics

    def check(self) -> None:
        """Raise :class:`UserError` if another driver has taken over, or if the lease cannot be renewed."""
        self._lease.check()

    def report(self, progress: Progress) -> None:
        """Pass the progress to the lease, the metrics, the display and, every ten seconds, the log.

        Raises:
            UserError: If another driver has taken over.
        """
        self.check()
        self._lease.set_state(progress.state())
        self.metrics.follow(progress)
        self._show(progress)
        self._progress = progress
        if time.monotonic() - self._logged_at >= _LOG_EVERY_S:
            self._logged_at = time.monotonic()
            counts = self._count_progress() | {"left_s": progress.state()["left_s"]}
            logger.info("%s: %d of %d done", self.command, progress.decided, progress.clips, extra=counts)

    def _count_progress(self) -> dict[str, Any]:
        """Return the progress counts as fields of a log line.

        They name no video, so a takedown need not erase them.
        """
        if (progress := self._progress) is None:
            return {}

        # `decided` counts the finished items. The unary plus drops outcomes whose count is not positive.
        return {"done": progress.decided, "total": progress.clips, "outcomes": dict(+progress.outcomes)}

    def spent(self, step_s: Mapping[str, float]) -> None:
        """Record in the metrics how many seconds each step took for one item, or for a part of one."""
        self.metrics.spent(step_s)

    def failed(self, clip_id: str, name: str, failure: Failure) -> None:
        """Log a failed item as a warning. If the item is certainly to blame, the line goes only to JSON logs, without a
        traceback.
        """
        logger.warning(
            "%s failed in %s: %s: %s",
            name,
            failure.stage,
            failure.error,
            failure.message,
            extra={
                "clip_id": clip_id,
                "clip": name,
                "stage": failure.stage,
                "cause": failure.error,
                "traceback": None if failure.of_item else failure.traceback,
                **(JSON_ONLY if failure.of_item else {}),
            },
        )
