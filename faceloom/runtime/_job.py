"""The state of a whole command, from its first step to its last: a lease whose file stays unless the command finishes.

So an output without such a file is finished, like the outputs of earlier releases. The steps take their own leases to write.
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
from faceloom.runtime.lease import Lease, _held_leases
from faceloom.runtime.lease_file import (
    Holder,
    Sighting,
    exclusively,
    read,
    read_holder,
    remove,
    sighting,
    token_of,
    write,
)
from faceloom.storage._guard import suspend_guard
from faceloom.storage._runs import find_driver
from faceloom.storage._whole_files import file_names, make_folder
from faceloom.storage.location import is_remote
from faceloom.storage.storage_errors import scrubbed

logger = getLogger("faceloom.lease")

SUFFIX = ".unfinished"
State = Literal["running", "failed", "stopped", "complete"]
_URGENCY: tuple[State, ...] = ("running", "failed", "stopped", "complete")


def job_path(folder: Path, name: str) -> Path:
    """The file of the command that makes ``name`` in ``folder``: ``build``, ``export`` or a layer."""
    return folder / f"{name}{SUFFIX}"


def exclude_job_files(names: Iterable[str]) -> set[str]:
    """Leave out the files of jobs, and their temporary files, from the ``names`` in a folder."""
    return {name for name in names if not (name.endswith(SUFFIX) or (name[0] == "." and f"{SUFFIX}." in name))}


class JobLease(Lease):
    """Records the state of the command ``doing`` during its ``with`` block. Entering raises :class:`UserError` if it runs.

    ``stamp`` returns something that changes with the output. If it is the same after a :class:`UserError`, the command was
    only refused, and leaves no trace. Where nothing can be written, nothing is recorded: the command may only need to read.
    """

    def __init__(self, path: Path, doing: str, stamp: Callable[[], object]) -> None:
        super().__init__(path, doing)
        self._stamp = stamp
        self._first_stamp: object = None
        self._made: list[Path] = []
        self._ending: dict[str, Any] | None = None
        self._is_refused = self._is_resumed = False

    def __enter__(self) -> Self:
        self._first_stamp = self._read_stamp()
        if not is_remote(self.path):
            with suppress(OSError):
                self._made = [folder for folder in self.path.absolute().parents if not folder.exists()]
                make_folder(self.path.parent)
        try:
            super().__enter__()
        except UserError as error:
            if self._is_refused:
                raise
            self._remove_folders()
            logger.info("the state of %s is not recorded: %s", self._doing, error)
        return self

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        if self._me is None:
            return
        try:
            self._ending = {"ended": "stopped"}  # in case of a second Ctrl-C
            self._ending = self._describe_end(error)
        finally:
            super().__exit__(kind, error, trace)
        if error is not None and self._ending is None:
            self._remove_folders()

    def update_state(self, **state: Any) -> None:
        """Add to the state. The next renewal writes it."""
        self.tell({**self._state, **state})

    def save_state(self, **state: Any) -> None:
        """Add to the state, and write it now, so that it outlasts a kill. Raises :class:`UserError` if that fails."""
        self.update_state(**state)
        if self._me is None:  # the output may have become writable
            self.__enter__()
        if self._me is not None:
            self._has_news = True
            self.check()

    def _describe_end(self, error: BaseException | None) -> dict[str, Any] | None:
        """What the file says from now on; None if it is to go."""
        if error is None or isinstance(error, CheckFailed):
            return None
        if _is_interruption(error):
            return {"ended": "stopped"}
        if isinstance(error, UserError) and not self._is_resumed and self._read_stamp() == self._first_stamp:
            return None
        is_defect = isinstance(error, Exception) and not isinstance(error, UserError)
        return {"ended": "failed", "error": scrubbed(f"{type(error).__name__}: {error}" if is_defect else str(error))}

    def _read_stamp(self) -> object:
        try:
            return self._stamp()
        except Exception as error:  # every fsspec backend has exceptions of its own, and the command reports them
            return type(error)

    def _remove_folders(self) -> None:
        with suppress(OSError):
            for folder in self._made:
                folder.rmdir()

    def _succeed(self, me: Holder, earlier: Holder | None) -> Holder:
        if earlier is not None and earlier.token != me.token and earlier.ended != "complete":
            self._is_resumed = True
            self._inherit(earlier.state)
        return replace(me, state=self._state)

    def _inherit(self, state: Mapping[str, Any]) -> None:
        """Take over what still holds of the ``state`` of a command that did not finish."""

    def _is_holder_dead(self, holder: Holder) -> bool:
        # An earlier call in this process may have been unable to write its end.
        is_held = any(lease._me is not None and lease._me.token == holder.token for lease in _held_leases)
        is_own = holder.process == Holder.this_process("").process
        return super()._is_holder_dead(holder) or (is_own and not is_held)

    def _tell_of_takeover(self, holder: Holder | None) -> None:
        logger.info("resuming %s", holder or self._doing)

    def _raise_in_use(self, holder: Holder | None) -> NoReturn:
        self._is_refused = True
        super()._raise_in_use(holder)

    def _claim(self) -> None:
        """Workers write under the leases of the steps, and need not know of this one."""

    @suspend_guard()
    def _release(self) -> None:
        assert self._me is not None
        with self._block_renewals(), exclusively(self.path):
            if token_of(read(self.path)) != self._me.token:
                return
            last = replace(self._me, renewed_at=time.time(), state=self._state)
            if self._ending is not None:
                write(self.path, replace(last, **self._ending))
                return
            try:
                remove(self.path)
            except PermissionError:  # a key may be allowed to write the file, but not to delete it
                write(self.path, replace(last, ended="complete"))


def _is_interruption(error: BaseException) -> bool:
    """Libraries turn Ctrl-C and SIGTERM into errors of their own."""
    if (driver := find_driver()) and driver.stopped.is_set():
        return driver._gave_up is None
    cause: BaseException | None = error
    while cause is not None and not isinstance(cause, KeyboardInterrupt):
        cause = cause.__context__
    return cause is not None or isinstance(error, SystemExit)


def remove_ended_job(path: Path) -> None:
    """Remove the file of a command that is over, because another command has finished or deleted its work."""
    with suppress(PermissionError):
        if (found := sighting(path)) is not None and not found.at_work:
            remove(path)


def erase_job_error(path: Path) -> None:
    """Remove the message from the file of a command that has failed."""
    if (holder := read_holder(path)) is not None and holder.error:
        write(path, replace(holder, error="the message was erased by a takedown"))


@dataclass(frozen=True)
class JobStatus:
    """How the ``command`` stands that makes ``name``.

    ``since`` is when it began to run, or stopped or failed, in seconds since the epoch and by its driver's clock. After a
    kill, that is its last sign of life.
    """

    name: str
    command: str
    state: State
    since: float | None = None
    error: str | None = None
    step: str | None = None
    holder: Holder | None = field(default=None, repr=False)

    @classmethod
    def from_lease(cls, name: str, found: Sighting) -> "JobStatus":
        """Tell it from a lease."""
        holder = found.holder
        step = found.holder.state.get("step")
        state: State = "running" if found.at_work else holder.ended or "stopped"
        since = holder.taken_at if found.at_work else holder.renewed_at
        return cls(name, holder.doing, state, since, holder.error, step if isinstance(step, str) else None, holder)

    def as_json(self) -> dict[str, Any]:
        """``state``, ``since`` in ISO 8601, and ``error``."""
        return {"state": self.state, "since": self._format_since("%Y-%m-%dT%H:%M:%SZ"), "error": self.error}

    def describe(self) -> str:
        """Say it in a line, or in as many as the error has."""
        title = self.command if self.command.startswith(self.name) else f"{self.command} ({self.name})"
        since = self._format_since(" since %Y-%m-%d %H:%M:%S UTC") or ""
        step = f", while {self.step}" if self.step else ""
        if self.state == "running":
            where = f" on {self.holder.host}, process {self.holder.pid}," if self.holder else ""
            return f"{title}: running{where}{since}" + (f"; {self.step}" if self.step else "")
        if self.state == "failed":
            return f"{title}: failed{since.replace('since', 'at')}{step}: {self.error}"
        return f"{title}: stopped{since}{step}; the same command resumes it"

    def _format_since(self, form: str) -> str | None:
        with suppress(OverflowError, ValueError, OSError):
            return None if self.since is None else time.strftime(form, time.gmtime(self.since))
        return None


def find_unfinished_jobs(folder: Path) -> list[JobStatus]:
    """The commands that have not finished in ``folder``. May take as long as :func:`sighting` for each."""
    jobs = []
    for name in sorted(name for name in file_names(folder) if name.endswith(SUFFIX)):
        if (found := sighting(folder / name)) is not None:
            jobs.append(JobStatus.from_lease(name.removesuffix(SUFFIX), found))
        elif read(folder / name) is not None:  # a machine that loses power may leave it empty
            jobs.append(JobStatus(name.removesuffix(SUFFIX), name.removesuffix(SUFFIX), "stopped"))
    return [job for job in jobs if job.state != "complete"]


def summarise_jobs(jobs: Iterable[JobStatus]) -> dict[str, Any]:
    """The keys that ``status --json`` has for any output. Running counts before failed, and failed before stopped."""
    ranked = sorted(jobs, key=lambda job: (_URGENCY.index(job.state), -(job.since or 0.0)))
    first = ranked[0] if ranked else JobStatus("", "", "complete")
    listed = [{"command": job.command, "name": job.name, **job.as_json(), "step": job.step} for job in ranked]
    return {"complete": not ranked, **first.as_json(), "jobs": listed}
