"""What a driver does besides its work: it holds the lease on its output and reports progress.

Progress goes to the lease file, for ``faceloom status``, to Prometheus, to the log and to the display.
"""

import logging
import time
from collections.abc import Callable, Mapping
from contextlib import ExitStack
from pathlib import Path
from types import TracebackType
from typing import Any

from faceloom.runtime._nodes.needs import NodeRequirement, requirement_scope
from faceloom.runtime._termination import SIGTERM_EXIT_CODE, SigtermHandler
from faceloom.runtime.failures import Failure
from faceloom.runtime.lease import Lease
from faceloom.runtime.logs import _JSON_ONLY, _choose_level
from faceloom.runtime.metrics import RunMetrics
from faceloom.runtime.progress import Progress
from faceloom.storage._runs import run_as_driver
from faceloom.storage.transfers import current

logger = logging.getLogger("faceloom.watch")

_LOG_EVERY_S = 10.0


class Watch:
    """Watches one run of ``command`` during its ``with`` block, and holds its :class:`Lease` meanwhile.

    SIGTERM ends the run as Ctrl-C does, and the process with exit code 143. ``lease`` is the lease or its file, ``output``
    names the run in the metrics, and ``show`` is called with the progress. Outages of the storage are waited out.
    """

    def __init__(self, command: str, lease: Path | Lease, output: Path, show: Callable[[Progress], None]) -> None:
        self._command = command
        self._output = str(output)
        self._lease = lease if isinstance(lease, Lease) else Lease(lease, command)
        self._show = show
        self._progress: Progress | None = None
        self._logged_s = time.monotonic()
        self._needs = [NodeRequirement.from_path("output", output)]
        self._metrics: RunMetrics | None = None

    def __enter__(self) -> "Watch":
        with ExitStack() as entered:
            entered.enter_context(run_as_driver(current().config.wait_s))
            entered.enter_context(self._lease)
            entered.enter_context(requirement_scope(*self._needs))
            self._termination = entered.enter_context(SigtermHandler())
            self._entered = entered.pop_all()
        logger.info("%s of %s started", self._command, self._output)
        return self

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        why = "" if error is None else f" ({type(error).__name__}: {error})"
        totals = self._count_progress() | _JSON_ONLY
        logger.log(_choose_level(error), "%s of %s ended%s", self._command, self._output, why, extra=totals)
        self._entered.__exit__(kind, error, trace)
        if self._termination.received:  # never in a command, which handles the signal itself
            raise SystemExit(SIGTERM_EXIT_CODE) from None

    @property
    def metrics(self) -> RunMetrics:
        """The metrics of the run. Ray must be connected when they are first used."""
        if self._metrics is None:
            self._metrics = RunMetrics(self._command, self._output)
        return self._metrics

    def check(self) -> None:
        """Raise :class:`UserError` if another driver has taken over."""
        self._lease.check()

    def report(self, progress: Progress) -> None:
        """Report the progress everywhere. Raises :class:`UserError` if another driver has taken over."""
        self.check()
        self._lease.tell(progress.state())
        self.metrics.follow(progress)
        self._show(progress)
        self._progress = progress
        if time.monotonic() - self._logged_s >= _LOG_EVERY_S:
            self._logged_s = time.monotonic()
            counts = self._count_progress() | {"left_s": progress.state()["left_s"]}
            logger.info("%s: %d of %d done", self._command, progress.decided, progress.clips, extra=counts)

    def _count_progress(self) -> dict[str, Any]:
        """Return the fields of a line in the log. They name no clip, so a takedown need not erase them."""
        if (progress := self._progress) is None:
            return {}
        return {"done": progress.decided, "total": progress.clips, "outcomes": dict(+progress.outcomes)}

    def spent(self, step_s: Mapping[str, float]) -> None:
        """Record the seconds that a decided item, or a part of one, has cost in each step."""
        self.metrics.spent(step_s)

    def failed(self, clip_id: str, name: str, failure: Failure) -> None:
        """Log a failed item: as a warning. If the item is certainly to blame, only the JSON log has it, without traceback."""
        logger.warning(
            *("%s failed in %s: %s: %s", name, failure.stage, failure.error, failure.message),
            extra={
                "clip_id": clip_id,
                "clip": name,
                "stage": failure.stage,
                "cause": failure.error,
                "traceback": None if failure.of_item else failure.traceback,
                **(_JSON_ONLY if failure.of_item else {}),
            },
        )
