"""Stop a training run gracefully: a signal only sets a flag, and all ranks act on it at the same step."""

import os
import signal
import stat
import threading
from types import FrameType, TracebackType
from typing import Any, ClassVar

import torch
import torch.distributed as dist
from torch import Tensor

_SIGNALS = (signal.SIGTERM, signal.SIGINT)


class Stop:
    """A context in which SIGTERM, SIGHUP and SIGINT only set a flag. A second SIGINT ends the process at once.

    Signals reach the ranks at different times, and some ranks not at all. No rank may therefore act on its own flag
    alone: call :meth:`agreed`, or add :meth:`tensor` to something that is reduced anyway. Schedulers and ``torchrun``
    kill processes that have not stopped some time after the signal (``torchrun --shutdown-timeout``, 30 s by default).

    Outside the main thread, as in Ray's workers, it receives no signals and only holds the flag. Under ``nohup``, SIGHUP
    stays ignored, unless torchrun started the process.
    """

    received: ClassVar[int | None] = None
    """The last signal by which a run of this process was asked to stop. It determines the command's exit code."""

    def __init__(self) -> None:
        self.requested = False
        """Whether this rank was asked to stop. Other code may set it too."""
        self._before: dict[int, Any] = {}
        """The handlers to restore at the end, by signal number."""

    def tensor(self, device: torch.device) -> Tensor:
        """Return this rank's flag as a float32 scalar, which is 1 for stop. Sum it over the ranks to learn if any must
        stop.
        """
        return torch.tensor(float(self.requested), device=device)

    def agreed(self, device: torch.device) -> bool:
        """Return whether any rank was asked to stop. All ranks must call this together, and get the same answer."""
        flag = self.tensor(device)
        dist.all_reduce(flag, dist.ReduceOp.MAX)
        return bool(flag > 0)

    def __enter__(self) -> "Stop":
        if threading.current_thread() is threading.main_thread():
            # Under `nohup`, SIGHUP stays ignored and the run continues. The exception is torchrun, which forwards a
            # hang-up and then kills the ranks.
            ignores_hangup = (
                signal.getsignal(signal.SIGHUP) == signal.SIG_IGN and "TORCHELASTIC_RUN_ID" not in os.environ
            )
            signal_numbers = _SIGNALS if ignores_hangup else (*_SIGNALS, signal.SIGHUP)
            self._before = {
                signal_number: signal.signal(signal_number, self._handle_signal) for signal_number in signal_numbers
            }
        return self

    def __exit__(self, *_: type[BaseException] | BaseException | TracebackType | None) -> None:
        for signal_number, handler in self._before.items():
            signal.signal(signal_number, handler)

    def _handle_signal(self, signal_number: int, _: FrameType | None) -> None:
        """Set the flag. After SIGINT, let a second one end the process, and after SIGHUP, stop writing to the terminal."""
        self.requested = True
        Stop.received = signal_number
        if signal_number == signal.SIGINT:
            # Let the kernel handle a second SIGINT, because by then the process may be blocked waiting for another
            # rank.
            signal.signal(signal_number, signal.SIG_DFL)
        elif signal_number == signal.SIGHUP:
            _leave_terminal()


def _leave_terminal() -> None:
    """Redirect stdout and stderr to the null device, unless they go to regular files.

    Printing to a closed terminal, or to a ``tee`` that has died with it, would end the run before it saves.
    """
    for descriptor in (1, 2):
        if not stat.S_ISREG(os.fstat(descriptor).st_mode):
            os.dup2(os.open(os.devnull, os.O_WRONLY), descriptor)
