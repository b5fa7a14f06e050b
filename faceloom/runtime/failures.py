"""Describe the items that fail in a run, and decide whether the item or the machine is to blame.

A worker reports an item's error as a :class:`Failure`. If workers are lost on an item, the engine eventually gives it
up and records a :class:`Loss`.
"""

import errno
import traceback
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Any, Self

from faceloom.errors import UserError
from faceloom.host.gpu.errors import GpuError, is_caused_by_gpu, is_gpu_error
from faceloom.storage.disk_space import find_disk_fault, make_disk_fault_error

MAX_LISTED_FAILURES = 20


@dataclass(frozen=True)
class Failure:
    """The reason why an item failed.

    Attributes:
        stage: The step that failed or, if a worker was lost while working on the item, the worker's pool.
        error: The name of the error's class.
    """

    stage: str
    error: str
    message: str
    of_item: bool = False
    """Whether the item is certainly to blame. Otherwise the worker may be, and it is replaced."""
    traceback: str | None = None
    """The formatted traceback, for the log of the run."""

    @classmethod
    def of(cls, error: Exception, stage: str, message: str | None = None, *, of_item: bool) -> Self:
        """Convert ``error`` to a failure. Call this in the ``except`` block, because it records the current traceback.

        If the machine is to blame, the error is raised instead, so that the engine tries the item on another worker.

        Args:
            message: Replaces the error's own message.
            of_item: Whether the item is certainly to blame, rather than possibly the worker.
        """
        raise_if_machine_fault(error)
        return cls(stage, type(error).__name__, message or message_of(error), of_item, traceback.format_exc())


@dataclass(frozen=True)
class Loss:
    """The reason why the engine gave up an item: workers were repeatedly lost while working on it.

    Attributes:
        pool: The name of the workers' pool.
        times: The number of lost workers that were blamed on the item.
        error: How the last one was lost: ``WorkerDied``, ``NodeLost``, ``DeadlineExceeded``, or the class of an error
            that the worker raised, usually because the machine is to blame (see :func:`machine_is_at_fault`).
    """

    pool: str
    times: int
    error: str
    last_error: str = ""
    """The message of the last loss, if there was one."""

    def message(self, item: str, remedies: Mapping[str, str]) -> str:
        """Return a message that says what happened and what the user can do about it.

        Args:
            item: The word for the item, such as ``video`` or ``pair``.
            remedies: Advice for the user, keyed by error. The key ``""`` is required, and covers all other errors.
        """
        cause = {
            "DeadlineExceeded": "it exceeded its time limit",
            "MemoryLimitError": "it exceeded its memory limit",
            "OutOfMemoryError": "it ran out of memory",
            "WorkerDied": "its process died",
            "NodeLost": "its node was lost",
        }.get(self.error, f"of {self.error}")
        if self.error == OSError.__name__ and self.last_error:
            # The file's name is left out, because that of a temporary file differs between runs.
            cause += f" ({self.last_error.partition(': ')[0]})"
        times = "twice" if self.times == 2 else f"{self.times} times"
        summary = f"the {self.pool} worker was lost {times} on this {item}, the last time because {cause}"
        return f"{summary}; {remedies.get(self.error, remedies[''])}"


def message_of(error: Exception) -> str:
    """Return the message of ``error``, or its class and arguments if it has none."""
    return str(error).strip() or repr(error)


def machine_is_at_fault(error: Exception) -> bool:
    """Return whether the machine rather than the item is to blame for ``error``, as for a disk fault, no memory or a
    lost device.

    A worker raises such an error instead of returning a result, and the engine tries the item again.
    """
    is_system_error = find_disk_fault(error) is not None or (
        isinstance(error, OSError) and error.errno in {errno.EIO, errno.ESTALE}
    )

    # PyTorch raises errors with these names. Comparing names avoids importing it.
    is_known_by_name = type(error).__name__ in {"OutOfMemoryError", "AcceleratorError"}
    return is_system_error or isinstance(error, MemoryError) or is_known_by_name or is_caused_by_gpu(error)


def raise_if_machine_fault(error: Exception) -> None:
    """Raise ``error`` if the machine is to blame, so that the engine tries the item on another worker.

    An error that merely results from a GPU error is raised as a :class:`GpuError`, and one that results from a disk
    fault as an ``OSError``, because the engine does not receive the chain of causes.
    """
    if fault := find_disk_fault(error):
        raise fault from error
    if is_caused_by_gpu(error) and not is_gpu_error(error):
        raise GpuError(message_of(error)) from error
    if machine_is_at_fault(error):
        raise error


def failure_lines(failed: Sequence[Mapping[str, Any]], name: str) -> Iterator[str]:
    """Yield one line for each of the first twenty failed items, and then the number of further ones, if there are any.

    Args:
        failed: One row per item, with the columns ``stage``, ``error`` and ``message``.
        name: The column that holds the item's name.
    """
    for row in failed[:MAX_LISTED_FAILURES]:
        yield f"failed in {row['stage']}: {row[name]}: {row['error']}: {row['message']}"
    if len(failed) > MAX_LISTED_FAILURES:
        yield f"and {len(failed) - MAX_LISTED_FAILURES} more"


def make_write_error(
    output: Path, error: Exception, remedy: str = "fix its permissions or free some space"
) -> UserError:
    """Create the error that tells the user that the file or folder ``output`` cannot be written.

    Args:
        remedy: The advice if the cause is not a disk fault.
    """
    if fault := find_disk_fault(error):
        return make_disk_fault_error(fault, output)
    return UserError(f"cannot write to {output}: {getattr(error, 'strerror', None) or error}; {remedy}")
