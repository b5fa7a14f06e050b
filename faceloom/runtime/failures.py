"""Failed items of a run on Ray: what a worker reports, how the engine judges it, and what the command prints at the end."""

import errno
import traceback
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass
from typing import Any, Self

from faceloom.host._gpu_errors import GpuError, is_caused_by_gpu, is_gpu_error

_LISTED = 20


@dataclass(frozen=True)
class Failure:
    """An item that failed in ``stage`` with ``error`` (the name of a class) and ``message``.

    ``stage`` is a step or, if a worker was lost while working on the item, the worker's pool.
    """

    stage: str
    error: str
    message: str
    of_item: bool = False
    """Whether the item is certainly to blame. Otherwise the worker may be, and it is replaced."""
    traceback: str | None = None
    """For the driver's log."""

    @classmethod
    def of(cls, error: Exception, stage: str, message: str | None = None, *, of_item: bool) -> Self:
        """Return ``error`` as a failure. Call this in the ``except`` block, because it records the traceback.

        Raises ``error`` again if the machine is to blame, so that the engine tries the item on another worker.
        """
        _raise_if_machine_fault(error)
        return cls(stage, type(error).__name__, message or message_of(error), of_item, traceback.format_exc())


@dataclass(frozen=True)
class Loss:
    """Why an item was given up: ``times`` workers of ``pool`` were lost while working on it.

    ``error`` says how the last one was lost: ``WorkerDied``, ``NodeLost``, ``DeadlineExceeded``, or the class of an error for
    which the machine is to blame (see :func:`machine_is_at_fault`).
    """

    pool: str
    times: int
    error: str
    told: str = ""
    """The last worker's own words, if it had any."""

    def message(self, item: str, remedies: Mapping[str, str]) -> str:
        """Say what happened on this ``item`` (``clip``, ``pair``), and what to do about it.

        ``remedies`` maps errors to remedies. The one under ``""`` is for all other errors.
        """
        why = {
            "DeadlineExceeded": "it missed its deadline",
            "MemoryLimitError": "it exceeded its memory limit",
            "OutOfMemoryError": "it ran out of memory",
            "WorkerDied": "its process died",
            "NodeLost": "its node was lost",
        }.get(self.error, f"of {self.error}")
        times = "twice" if self.times == 2 else f"{self.times} times"
        lost = f"the {self.pool} worker was lost {times} on this {item}, the last time because {why}"
        return f"{lost}; {remedies.get(self.error, remedies[''])}"


class _OversizedItemLoss(Loss):
    """An item whose files are too large for every node, as ``told`` says."""

    def message(self, item: str, remedies: Mapping[str, str]) -> str:  # noqa: ARG002
        return f"{self.told}; {remedies['']}"


def message_of(error: Exception) -> str:
    """Return the message of ``error``, or its class and arguments if it has none."""
    return str(error).strip() or repr(error)


def machine_is_at_fault(error: Exception) -> bool:
    """Whether the machine is to blame for ``error``, not the item: out of memory, disk full, a device lost.

    A worker raises such an error instead of returning a result, and the engine tries the item on another worker.
    """
    full = isinstance(error, OSError) and error.errno in {errno.ENOSPC, errno.EIO, errno.ESTALE, errno.EMFILE}
    by_name = type(error).__name__ in {"OutOfMemoryError", "AcceleratorError"}
    return full or isinstance(error, MemoryError) or by_name or is_caused_by_gpu(error)


def _raise_if_machine_fault(error: Exception) -> None:
    """Pass ``error`` on to the engine if the machine is to blame, so that it tries the item on another worker."""
    if is_caused_by_gpu(error) and not is_gpu_error(error):
        raise GpuError(message_of(error)) from error  # the driver does not get the errors that led to this one
    if machine_is_at_fault(error):
        raise error


def failure_lines(failed: Sequence[Mapping[str, Any]], name: str) -> Iterator[str]:
    """Yield one line for each of the first twenty ``failed`` rows, then one with the number of further rows.

    Rows have the columns ``stage``, ``error`` and ``message``, and the name of the item in the column ``name``.
    """
    for row in failed[:_LISTED]:
        yield f"failed in {row['stage']}: {row[name]}: {row['error']}: {row['message']}"
    if len(failed) > _LISTED:
        yield f"and {len(failed) - _LISTED} more"
