"""Record whether a command is running, has failed, was stopped or has finished.

A command holds a lease on its *job file*, ``NAME.unfinished``. Unlike the files of other leases, this one stays behind
unless the command finishes, or is refused before it has changed anything. An output without such a file counts as
finished.

The individual steps take their own leases in order to write.

The content of a job file is a :class:`Holder`. Its ``token`` identifies one acquisition of the lease, ``doing`` names
the command, ``state`` is free-form JSON, and ``ended`` is None until the command records its end. A :class:`LeaseObservation`
pairs a holder with ``at_work``, which says whether its driver appears to be running.
"""

import time
from collections.abc import Callable, Iterable, Mapping
from contextlib import suppress
from dataclasses import dataclass, field, replace
from logging import getLogger
from pathlib import Path
from types import TracebackType
from typing import Any, Literal, NoReturn, Self

from faceloom.errors import CheckFailed, UserError
from faceloom.host.messages.step_labels import label_step
from faceloom.runtime.jobs.lease import Lease, held_leases
from faceloom.runtime.jobs.lease_file import (
    Holder,
    LeaseObservation,
    exclusively,
    observe_lease,
    read,
    read_holder,
    remove,
    token_of,
    write,
)
from faceloom.runtime.jobs.termination import is_caused_by_interrupt
from faceloom.storage.guard import suspend_guard
from faceloom.storage.runs import find_driver
from faceloom.storage.storage_errors import scrubbed
from faceloom.storage.urls import is_remote
from faceloom.storage.whole_files import file_names, make_folder

logger = getLogger(__name__)

SUFFIX = ".unfinished"
State = Literal["running", "failed", "stopped", "complete"]
_STATES_BY_URGENCY: tuple[State, ...] = ("running", "failed", "stopped", "complete")


def job_path(folder: Path, name: str) -> Path:
    """Return the path of the job file for the command that makes ``name``.

    The name is ``build``, ``export`` or that of a layer.
    """
    return folder / f"{name}{SUFFIX}"


def exclude_job_files(names: Iterable[str]) -> set[str]:
    """Return the file names in ``names`` that are neither job files nor their temporary files."""
    return {name for name in names if not (name.endswith(SUFFIX) or (name[0] == "." and f"{SUFFIX}." in name))}


class JobLease(Lease):
    """A context manager that records the state of a command in its job file.

    Entering raises :class:`UserError` if another driver is running the job. If the file cannot be written, nothing is
    recorded, because the command may only need to read.

    The base class acquires and renews the lease, and calls the hooks that are overridden here. It keeps this driver's
    holder in ``holder``, which is None until the lease is acquired, and the state for the next renewal in ``state``.

    Args:
        path: The job file.
        doing: The name of the command.
        stamp: Returns a value that changes whenever the output does. If it is unchanged after a :class:`UserError`, and
            no earlier job was resumed, the command was merely refused and leaves no job file.
    """

    def __init__(self, path: Path, doing: str, stamp: Callable[[], object]) -> None:
        super().__init__(path, doing)
        self._stamp = stamp
        self._first_stamp: object = None
        self._created_folders: list[Path] = []
        """The folders that were created for the job file, innermost first."""
        self._final_fields: dict[str, Any] | None = None
        """The fields of :class:`Holder` to write on release, or None to remove the file."""
        self._is_refused = self._is_resumed = False

    def __enter__(self) -> Self:
        self._first_stamp = self._read_stamp()
        if not is_remote(self.path):
            with suppress(OSError):
                self._created_folders = [folder for folder in self.path.absolute().parents if not folder.exists()]
                make_folder(self.path.parent)
        try:
            super().__enter__()
        except UserError as error:
            # The base class raises the same type of error for a job that is running elsewhere and for a file that
            # cannot be written. Only the former ends the command.
            if self._is_refused:
                raise
            self._remove_folders()
            logger.info("cannot record the state of %s: %s", self.command, error)
        return self

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        if self.holder is None:
            return
        try:
            self._final_fields = {"ended": "stopped"}  # This stands if a second Ctrl-C interrupts the next line.
            self._final_fields = self._describe_end(error)
        finally:
            super().__exit__(kind, error, trace)
        if error is not None and self._final_fields is None:
            self._remove_folders()

    def update_state(self, **state: Any) -> None:
        """Add entries to the job's state. They are written with the next renewal of the lease."""
        self.set_state({**self.state, **state})

    def save_state(self, **state: Any) -> None:
        """Add entries to the job's state and write it at once, so that it survives if the process is killed.

        Raises:
            UserError: If the lease is held but cannot be renewed.
        """
        self.update_state(**state)
        if self.holder is None:  # Nothing was recorded so far, but the output may have become writable.
            self.__enter__()
        if self.holder is not None:
            # This flag makes `check` renew the lease, and thereby write the state, immediately.
            self.has_news = True
            self.check()

    def _describe_end(self, error: BaseException | None) -> dict[str, Any] | None:
        """Return the fields that record how the command ended, or None if the job file should be removed."""
        # `CheckFailed` is the negative answer of a check that the user requested, so the command did finish.
        if error is None or isinstance(error, CheckFailed):
            return None
        if _is_interruption(error):
            return {"ended": "stopped"}

        # A command that was refused before it changed the output leaves nothing unfinished.
        if isinstance(error, UserError) and not self._is_resumed and self._read_stamp() == self._first_stamp:
            return None

        # Name the class only for an unexpected error. `scrubbed` masks passwords and other secrets in the message.
        is_defect = isinstance(error, Exception) and not isinstance(error, UserError)
        return {"ended": "failed", "error": scrubbed(f"{type(error).__name__}: {error}" if is_defect else str(error))}

    def _read_stamp(self) -> object:
        """Return the output's change stamp, or the type of the error that prevented reading it."""
        try:
            return self._stamp()
        except Exception as error:  # every fsspec backend has exceptions of its own, and the command reports them
            return type(error)

    def _remove_folders(self) -> None:
        """Remove the folders that were created for the job file, as far as they are empty."""
        with suppress(OSError):
            for folder in self._created_folders:
                folder.rmdir()

    def take_over(self, me: Holder, earlier: Holder | None) -> Holder:
        """Return the holder to write with the current state, after inheriting the state of an unfinished earlier job."""
        if earlier is not None and earlier.token != me.token and earlier.ended != "complete":
            self._is_resumed = True
            self.inherit(earlier.state)
        return replace(me, state=self.state)

    def inherit(self, state: Mapping[str, Any]) -> None:
        """Take over what is still valid in the state of an unfinished earlier job. This hook does nothing by default."""

    def is_holder_dead(self, holder: Holder) -> bool:
        """Return whether ``holder`` has ended, or belongs to this process but no longer holds its lease."""
        # An earlier call in this process may have been unable to record that it ended. `held_leases` lists the leases
        # that this process has entered and not yet left.
        is_held = any(lease.holder is not None and lease.holder.token == holder.token for lease in held_leases)
        is_this_process = holder.process == Holder.this_process("").process
        return super().is_holder_dead(holder) or (is_this_process and not is_held)

    def report_takeover(self, holder: Holder | None) -> None:
        """Log that an earlier job is being resumed."""
        logger.info("resuming %s", holder or self.command)

    def raise_in_use(self, holder: Holder | None) -> NoReturn:
        """Raise :class:`UserError` because another driver runs the job, and make sure that ``__enter__`` passes it on."""
        self._is_refused = True
        super().raise_in_use(holder)

    def claim(self) -> None:
        """Do nothing: workers write under the leases of the steps, and need not know about this one."""

    @suspend_guard()
    def release(self) -> None:
        """Remove the job file or record the ending in it, unless another driver has taken it over."""
        assert self.holder is not None
        with self.block_renewals(), exclusively(self.path):
            if token_of(read(self.path)) != self.holder.token:
                return
            final_holder = replace(self.holder, renewed_at=time.time(), state=self.state)
            if self._final_fields is not None:
                write(self.path, replace(final_holder, **self._final_fields))
                return
            try:
                remove(self.path)
            except PermissionError:  # The credentials may allow writing but not deleting.
                write(self.path, replace(final_holder, ended="complete"))


def _is_interruption(error: BaseException) -> bool:
    """Return whether ``error`` results from Ctrl-C, SIGTERM or ``SystemExit``.

    Libraries turn these signals into errors of their own, so the driver's state and the chain of exceptions are checked.
    """
    # `stopped` is set both by an interruption and when the driver gives up waiting for remote storage. Only the latter,
    # which is a failure, also sets `gave_up`.
    if (driver := find_driver()) and driver.stopped.is_set():
        return driver.gave_up is None
    return is_caused_by_interrupt(error) or isinstance(error, SystemExit)


def remove_ended_job(path: Path) -> None:
    """Remove a job file whose work another command has finished or deleted, unless its driver is still running."""
    with suppress(PermissionError):
        if (lease_status := observe_lease(path)) is not None and not lease_status.at_work:
            remove(path)


def erase_job_error(path: Path) -> None:
    """Overwrite the error message in the file of a failed job.

    This is part of a takedown, because the message may name the footage that is removed.
    """
    if (holder := read_holder(path)) is not None and holder.error:
        write(path, replace(holder, error="the message was erased by a takedown"))


@dataclass(frozen=True)
class JobStatus:
    """The status of one command, as read from its job file.

    Attributes:
        name: What the command makes, which is the name of the job file without its suffix.
        since: When the command started, stopped or failed, in seconds since the epoch on its driver's clock. If it was
            killed, this is its last sign of life.
        step: The step that the command last reported.
        holder: The content of the job file, or None if that could not be parsed.
    """

    name: str
    command: str
    state: State
    since: float | None = None
    error: str | None = None
    step: str | None = None
    holder: Holder | None = field(default=None, repr=False)

    @classmethod
    def from_lease(cls, name: str, lease_status: LeaseObservation) -> "JobStatus":
        """Derive the status from an observation of the job file. A driver that died without recording its end counts as
        stopped.
        """
        holder = lease_status.holder
        step = lease_status.holder.state.get("step")
        state: State = "running" if lease_status.at_work else holder.ended or "stopped"
        since = holder.taken_at if lease_status.at_work else holder.renewed_at
        return cls(name, holder.doing, state, since, holder.error, step if isinstance(step, str) else None, holder)

    def as_json(self) -> dict[str, Any]:
        """Return the state, its start time in ISO 8601 and the error as JSON values."""
        return {"state": self.state, "since": self._format_since("%Y-%m-%dT%H:%M:%SZ"), "error": self.error}

    def describe(self) -> str:
        """Describe the status for the user. The result is one line, unless the error message has several."""
        # Add the name only if the command does not begin with it, as for the job of a layer.
        title = self.command if self.command.startswith(self.name) else f"{self.command} ({self.name})"
        since = self._format_since(" since %Y-%m-%d %H:%M:%S UTC") or ""
        step_label = label_step(self.step) if self.step else ""
        step = f", while {step_label}" if step_label else ""
        if self.state == "running":
            where = f" on {self.holder.host}, process {self.holder.pid}," if self.holder else ""
            return f"{title}: running{where}{since}" + (f"; {step_label}" if step_label else "")
        if self.state == "failed":
            return f"{title}: failed{since.replace('since', 'at')}{step}: {self.error}"
        return f"{title}: stopped{since}{step}; run the same command to resume it"

    def _format_since(self, time_format: str) -> str | None:
        """Format the time ``since`` in UTC, or return None if it is unknown or out of range."""
        with suppress(OverflowError, ValueError, OSError):
            return None if self.since is None else time.strftime(time_format, time.gmtime(self.since))
        return None


def find_unfinished_jobs(folder: Path) -> list[JobStatus]:
    """Return the status of each command that has not finished in ``folder``.

    For a job of another machine, this may watch the file for about ten seconds (see :func:`observe_lease`).
    """
    jobs = []
    for name in sorted(name for name in file_names(folder) if name.endswith(SUFFIX)):
        if (lease_status := observe_lease(folder / name)) is not None:
            jobs.append(JobStatus.from_lease(name.removesuffix(SUFFIX), lease_status))
        elif read(folder / name) is not None:  # A power failure may have left the file empty.
            jobs.append(JobStatus(name.removesuffix(SUFFIX), name.removesuffix(SUFFIX), "stopped"))
    return [job for job in jobs if job.state != "complete"]


def summarise_jobs(jobs: Iterable[JobStatus]) -> dict[str, Any]:
    """Return the keys that ``status --json`` reports for every kind of output.

    The overall state is that of the most urgent job. Running jobs rank before failed ones, and failed before stopped
    ones.
    """
    ranked_jobs = sorted(jobs, key=lambda job: (_STATES_BY_URGENCY.index(job.state), -(job.since or 0.0)))
    most_urgent = ranked_jobs[0] if ranked_jobs else JobStatus("", "", "complete")
    job_entries = [{"command": job.command, "name": job.name, **job.as_json(), "step": job.step} for job in ranked_jobs]
    return {"complete": not ranked_jobs, **most_urgent.as_json(), "jobs": job_entries}
