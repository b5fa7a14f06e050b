"""Stopping a run: a signal sets a flag, and all ranks act on it at the same step."""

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
    """In its ``with`` block, SIGTERM, SIGHUP and SIGINT only set a flag. A second SIGINT ends the process at once.

    Signals reach the ranks at different times, and some ranks not at all. No rank may therefore act on its own flag alone:
    call :meth:`agreed`, or add :meth:`tensor` to something that is reduced anyway. Schedulers and ``torchrun`` kill processes
    that have not stopped some time after the signal (``torchrun --shutdown-timeout``, 30 s by default).

    Outside the main thread, as in Ray's workers, it receives no signals and only keeps the flag.
    """

    received: ClassVar[int | None] = None
    """The last signal by which a run of this process was asked to stop."""

    def __init__(self) -> None:
        self.requested = False
        """Whether this rank was asked to stop. Other code may set it too."""
        self._before: dict[int, Any] = {}

    def tensor(self, device: torch.device) -> Tensor:
        """The flag as float32 ``[]``, 1 for stop. If its sum or maximum over ranks is above 0, a rank was asked to stop."""
        return torch.tensor(float(self.requested), device=device)

    def agreed(self, device: torch.device) -> bool:
        """Whether any rank was asked to stop. The answer is the same on all ranks. A collective call."""
        flag = self.tensor(device)
        dist.all_reduce(flag, dist.ReduceOp.MAX)
        return bool(flag > 0)

    def __enter__(self) -> "Stop":
        if threading.current_thread() is threading.main_thread():
            # Under `nohup`, a run goes on. But torchrun passes a hang-up on, and then kills the ranks.
            goes_on = signal.getsignal(signal.SIGHUP) == signal.SIG_IGN and "TORCHELASTIC_RUN_ID" not in os.environ
            numbers = _SIGNALS if goes_on else (*_SIGNALS, signal.SIGHUP)
            self._before = {number: signal.signal(number, self._handle_signal) for number in numbers}
        return self

    def __exit__(self, *_: type[BaseException] | BaseException | TracebackType | None) -> None:
        for number, handler in self._before.items():
            signal.signal(number, handler)

    def _handle_signal(self, number: int, _: FrameType | None) -> None:
        self.requested = True
        Stop.received = number
        if number == signal.SIGINT:
            # The kernel itself ends the process, which may be waiting for another rank by then.
            signal.signal(number, signal.SIG_DFL)
        elif number == signal.SIGHUP:
            _leave_terminal()


def _leave_terminal() -> None:
    """Printing to a closed terminal, or to a ``tee`` that has died with it, would end the run before it saves."""
    for stream in (1, 2):
        if not stat.S_ISREG(os.fstat(stream).st_mode):
            os.dup2(os.open(os.devnull, os.O_WRONLY), stream)
