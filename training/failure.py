"""Describe what has ended a training run, and whether another attempt can help. This does not import torch."""

import os
import socket
from dataclasses import dataclass, field

from faceloom.errors import CheckFailed, UserError
from faceloom.host.slurm import RETRY_EXIT_CODE
from faceloom.storage.storage_errors import scrubbed

LOST = "lost"
"""The kind of failure in which a rank's process or machine has vanished."""
HUNG = "hung"
"""The kind of failure in which the ranks have stopped making progress."""

_ATTRIBUTE = "_rank_failure"


def identify_launcher() -> str:
    """Return a text that identifies the parent of this process, which under torchrun outlives the restarts."""
    return f"{socket.gethostname()}:{os.getppid()}"


@dataclass(frozen=True)
class RankFailure:
    """The failure of one rank."""

    kind: str
    """:data:`LOST`, :data:`HUNG`, or the name of an exception's class."""
    message: str
    host: str
    rank: int
    step: int | None
    """The number of steps that were done, or None if training had not begun."""
    exit_code: int = RETRY_EXIT_CODE
    launcher: str = field(default_factory=identify_launcher)
    """Identifies the process that started the rank which noticed the failure."""

    @classmethod
    def from_error(cls, error: BaseException, rank: int, step: int | None) -> "RankFailure":
        """Describe an exception of this process.

        Bad input, a lack of GPU memory and a failed check would recur. Any other error may come from hardware or storage.
        """
        exit_code = RETRY_EXIT_CODE
        if isinstance(error, CheckFailed):
            exit_code = 1
        elif isinstance(error, UserError):
            exit_code = 2
        return cls(type(error).__name__, describe_error(error), socket.gethostname(), rank, step, exit_code)

    @classmethod
    def from_loss(cls, host: str, rank: int, step: int | None) -> "RankFailure":
        """Describe a rank that has vanished without a message."""
        message = (
            f"{host} (rank {rank}) was lost: its process was killed or has crashed, or its machine cannot be reached; "
            "see that machine's system log, which also reports out-of-memory kills"
        )
        return cls(LOST, message, host, rank, step)

    @property
    def signature(self) -> str:
        """A text that is equal for failures of the same kind at the same step, on whichever rank."""
        return f"{self.kind} after step {self.step}"

    @property
    def is_stop(self) -> bool:
        """Whether the run was being stopped by a signal anyway, so that it has not failed."""
        return self.exit_code > 128

    def describe(self) -> str:
        """Return the message, preceded by the rank and its host unless it names a rank itself."""
        if self.kind == HUNG or f"(rank {self.rank})" in self.message:
            return self.message
        return f"{self.host} (rank {self.rank}) failed: {self.message}"

    def make_error(self, message: str) -> UserError | CheckFailed:
        """Create the exception with which a rank that has no error of its own ends because of this failure."""
        error = UserError(message) if self.exit_code == 2 else CheckFailed(message)
        self.attach_to(error)
        return error

    def attach_to(self, error: BaseException) -> None:
        """Store this failure in an exception, for :func:`find_failure`. It is pickled with the exception."""
        setattr(error, _ATTRIBUTE, self)


def find_failure(error: BaseException) -> RankFailure | None:
    """Return the failure that an exception of :func:`faceloom.training.trainer.train` stands for, if it has one."""
    return getattr(error, _ATTRIBUTE, None)


def describe_error(error: BaseException) -> str:
    """Return an exception's message without secrets, preceded by its class unless the message is meant for users."""
    return scrubbed(str(error) if isinstance(error, UserError | CheckFailed) else f"{type(error).__name__}: {error}")
