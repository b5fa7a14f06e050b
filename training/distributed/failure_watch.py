"""End all ranks of a run promptly when one of them fails, with that rank's message and a common exit code.

The ranks learn of a failure through their *lifeline* (:mod:`faceloom.training.distributed.lifeline`). The exit code tells the
launcher whether another attempt can help. It cannot if the previous attempt ended in the same way at the same step.
"""

import logging
import os
import socket
import sys
import threading
from contextlib import suppress
from dataclasses import replace
from types import TracebackType
from typing import Any

import torch.distributed as dist

from faceloom.host.slurm import RETRY_EXIT_CODE
from faceloom.runtime.jobs.termination import is_caused_by_interrupt
from faceloom.training.distributed.lifeline import Lifeline
from faceloom.training.distributed.parallel import World
from faceloom.training.distributed.stop import Stop
from faceloom.training.failure import HUNG, LOST, RankFailure, identify_launcher
from faceloom.training.runs.state import RunStateWriter

logger = logging.getLogger(__name__)

_GRACE_S = 10.0
"""How long the main thread has to raise an error of its own, and so to clean up, after another rank has failed."""
_REPEAT_NOTE = "the previous attempt ended in the same way at this step, so another one is unlikely to help"


class FailureWatch:
    """A context manager around a rank's part of a run, which makes it end as the first failure of any rank demands.

    An error that is only the result of another rank's failure is replaced by a :class:`UserError` or
    :class:`CheckFailed` with that rank's message. :func:`find_failure` gives the details of any error that leaves the
    block. If the main thread is stuck in a collective call instead, the process prints the message and exits.

    Args:
        is_on_ray: Whether Ray Train runs the ranks. It watches and stops them itself, so errors are only described.
    """

    def __init__(self, world: World, state_writer: RunStateWriter, is_on_ray: bool) -> None:
        self.step: int | None = None
        """The number of steps that are done, which the training loop keeps up to date."""
        self._world = world
        self._state_writer = state_writer
        self._is_on_ray = is_on_ray
        self._lifeline: Lifeline | None = None
        self._previous_signature: str | None = None
        self._has_left = False

    def connect(self) -> None:
        """Start watching the other ranks. This is a collective call, for which all must have the same Faceloom.

        Raises:
            UserError: If torchrun has restarted the ranks after such an error, which it does whatever the exit code.
            CheckFailed: Likewise, for any other failure that a restart cannot mend.
        """
        if self._is_on_ray:
            return
        # Exchange what each rank knows about a restart. torchrun raises the restart count only on the nodes on which a
        # rank has failed, and only rank 0 has read the previous attempt's failure from the run's folder.
        is_restart = os.environ.get("TORCHELASTIC_RESTART_COUNT", "0") != "0"
        answers: list[Any] = [None] * self._world.world
        dist.all_gather_object(answers, (is_restart, identify_launcher(), self._state_writer.previous_failure))
        restart_flags, launchers, previous_failures = zip(*answers, strict=True)
        if previous := previous_failures[0]:
            # Fail again at once if another attempt cannot help, but only if the same torchrun process has restarted the
            # ranks. If the user has started a new command, they may have mended the cause.
            if previous.exit_code != RETRY_EXIT_CODE and any(restart_flags) and previous.launcher in launchers:
                raise previous.make_error(previous.message)
            self._previous_signature = previous.signature
        if self._world.world > 1:
            self._lifeline = Lifeline(self._world, lambda: self.step, self._react_to_failure)

    def end_hung_run(self, message: str) -> None:
        """Report that the run hangs, and exit the process. On Ray, exiting is left to the caller."""
        if self._is_on_ray:
            logger.error("%s", message)
            return
        failure = self._judge(
            self._report(RankFailure(HUNG, message, socket.gethostname(), self._world.rank, self.step))
        )
        self._record(failure)
        _exit(failure)

    def __enter__(self) -> "FailureWatch":
        return self

    def __exit__(self, _: type[BaseException] | None, error: BaseException | None, __: TracebackType | None) -> None:
        self._has_left = True
        try:
            if isinstance(error, Exception) and not is_caused_by_interrupt(error):
                self._explain(error)
        finally:
            if self._lifeline:
                self._lifeline.close(is_normal_end=error is None)

    def _explain(self, error: Exception) -> None:
        """Attach the run's first failure to this rank's error, or raise it instead if it is a different one."""
        own_failure = RankFailure.from_error(error, self._world.rank, self.step)
        first_failure = self._report(own_failure)
        failure = self._judge(first_failure)
        self._record(failure)

        # Many errors are raised on all ranks alike. This rank then keeps its own exception, with a note if `_judge` has
        # found that it repeats the previous attempt's.
        if first_failure.message == own_failure.message:
            if failure != first_failure:
                error.add_note(_REPEAT_NOTE)
            failure.attach_to(error)
            return
        raise failure.make_error(failure.describe()) from None

    def _report(self, failure: RankFailure) -> RankFailure:
        """Tell the other ranks of this rank's failure, and return the run's first one."""
        return self._lifeline.report(failure) if self._lifeline else failure

    def _judge(self, failure: RankFailure) -> RankFailure:
        """Return the failure with its final exit code.

        A rank that is lost after a stop signal gets that signal's code, 128 plus its number. A failure that would be
        retried gets the code 1 and a note if the previous attempt had the same kind of failure at the same step.
        """
        if failure.kind == LOST and Stop.received:  # Launchers kill the ranks that are slow to obey a signal.
            return replace(failure, exit_code=128 + Stop.received)
        if failure.exit_code == RETRY_EXIT_CODE and failure.signature == self._previous_signature:
            return replace(failure, message=f"{failure.message}; {_REPEAT_NOTE}", exit_code=1)
        return failure

    def _record(self, failure: RankFailure) -> None:
        """Record the failure in the run's folder, unless a signal has stopped the run."""
        if not failure.is_stop:
            self._state_writer.record_failure(failure.message, failure)

    def _react_to_failure(self, first_failure: RankFailure) -> None:
        """Record the run's first failure, and exit the process unless the main thread soon leaves the block."""
        failure = self._judge(first_failure)
        # Start the timer first, because recording may block on the storage.
        timer = threading.Timer(_GRACE_S, self._exit_unless_left, [failure])
        timer.daemon = True
        timer.start()
        self._record(failure)

    def _exit_unless_left(self, failure: RankFailure) -> None:
        """Exit the process if the main thread is still inside the block."""
        if not self._has_left:
            _exit(failure)


def _exit(failure: RankFailure) -> None:
    """Print a failure and exit at once, because no exception can reach a thread that waits in a collective call."""
    with suppress(OSError):
        sys.stdout.flush()
        sys.stderr.write(f"error: {failure.describe()}\n")
        sys.stderr.flush()
    os._exit(failure.exit_code)
