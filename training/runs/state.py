"""Record and read whether a training run is running, has stopped or has failed. This does not import torch.

The state is kept in files, so any machine that sees the run's folder can read it. The *leader*, which is rank 0 or the
process that launched ``--ray``, regularly renews ``heartbeats/driver.json`` and marks it when it ends. The file has the
format of a *lease*, Faceloom's lock file with a heartbeat, but it keeps nobody out. The leader also keeps the run's log.

The first process that fails writes ``heartbeats/failure.json``. Later errors are not recorded, because the other
processes fail only as a result of losing that one.
"""

import logging
import threading
import time
from collections.abc import Iterator
from contextlib import contextmanager, nullcontext, suppress
from dataclasses import asdict, replace
from functools import partial
from pathlib import Path

from faceloom.runtime.jobs import lease_file
from faceloom.runtime.jobs.lease_file import Holder
from faceloom.runtime.jobs.state import JobStatus
from faceloom.runtime.jobs.termination import is_caused_by_interrupt
from faceloom.runtime.logs import JSON_ONLY
from faceloom.storage.guard import suspend_guard
from faceloom.storage.storage_errors import scrubbed
from faceloom.storage.whole_files import file_names, make_folder
from faceloom.training.failure import RankFailure, describe_error, find_failure
from faceloom.training.reports.run_log import RunLog
from faceloom.training.run_folder import HEARTBEATS, RECORD
from faceloom.training.runs.known_settings import find_run_record

logger = logging.getLogger(__name__)

_DRIVER_FILE = "driver.json"
_FAILURE_FILE = "failure.json"
_WRITE_LOCK_TIMEOUT_S = 30.0
"""How long a renewal waits for an earlier write to finish before it is skipped."""
_make_status = partial(JobStatus, "train", "train")
"""Makes the status of a training job from a state, and optionally the time of that state and an error message."""


class RunStateWriter:
    """Records the state of a run on behalf of one process. Storage errors never end the run.

    Nothing is written until the folder holds a run.

    Args:
        out: The run's folder.
        is_leader: Whether this process writes the heartbeat and the log. The others only record failures.
    """

    def __init__(self, out: Path, is_leader: bool) -> None:
        self.previous_failure: RankFailure | None = None
        """The failure of a rank that ended the previous attempt, if there was one. Only the leader reads it."""
        self._out = out
        self._log = RunLog(out)
        self._has_logged_failure = False
        self._leads = is_leader
        self._me = Holder.this_process("train")
        """The content of the heartbeat file, which identifies this process."""
        # `_is_active` is whether this command may record anything, and `_has_run` whether the run's record exists yet.
        self._is_active = self._has_run = False
        self._ended = threading.Event()
        self._write_lock = threading.Lock()
        self._failure_lock = threading.Lock()

    @contextmanager
    def recording(self, resume: bool) -> Iterator[None]:
        """Mark the run as running during the block, and record an exception as its failure, unless an interruption
        caused it.

        Args:
            resume: Whether the folder may already hold this run. If it holds a run without this flag, nothing is
                recorded.
        """
        with suppress(Exception):  # the run's own checks explain a folder that cannot be read
            # A second start is refused, which says nothing about the run that is there.
            self._is_active = resume or RECORD not in file_names(self._out)
            if self._leads and (holder := lease_file.read_holder(self._out / HEARTBEATS / _FAILURE_FILE)):
                self.previous_failure = RankFailure(**holder.state) if holder.state else None

        with self._log if self._is_active and self._leads else nullcontext():
            if self._is_active and self._leads:
                self.renew()
                threading.Thread(target=self._renew_loop, name="state", daemon=True).start()
            try:
                yield
            except Exception as error:
                failure = find_failure(error)
                if not is_caused_by_interrupt(error) and not (failure and failure.is_stop):
                    self.record_failure(describe_error(error))
                raise
            finally:
                self._ended.set()
                self.renew()

    def renew(self) -> None:
        """Write the heartbeat now, marked as stopped if the run has ended. This does nothing except in the leader."""
        if not self._leads or not self._write_lock.acquire(timeout=_WRITE_LOCK_TIMEOUT_S):
            return
        try:
            # The storage guard would retry failed requests and check leases, so it is turned off for the state files.
            with suppress(Exception), suspend_guard():  # every fsspec backend has exceptions of its own
                if self._prepare():
                    self._remove_stale_failure()
                    self._me = replace(self._me, renewed_at=time.time(), renewals=self._me.renewals + 1)
                    if self._ended.is_set():
                        self._me = replace(self._me, ended="stopped")
                    lease_file.write(self._out / HEARTBEATS / _DRIVER_FILE, self._me)
                    self._log.open()
        finally:
            self._write_lock.release()

    def record_failure(self, message: str, failure: RankFailure | None = None) -> None:
        """Record why the run failed, unless another process has already done so.

        Args:
            failure: The details if a rank has failed, from which the next attempt can recognise a repetition.
        """
        with self._failure_lock, suppress(Exception), suspend_guard():
            if self._is_active and self._leads and not self._has_logged_failure:
                self._has_logged_failure = True
                logger.critical("%s", failure.describe() if failure else message, extra=JSON_ONLY)
            if self._prepare() and lease_file.read(path := self._out / HEARTBEATS / _FAILURE_FILE) is None:
                holder = replace(self._me, renewed_at=time.time(), ended="failed", error=scrubbed(message))
                lease_file.create(path, replace(holder, state=asdict(failure) if failure else {}))
            self._log.upload()  # The process may be killed before it can close the log.

    def _remove_stale_failure(self) -> None:
        """Remove a failure that another command recorded: the previous one, or one that was refused in the meantime."""
        folder = self._out / HEARTBEATS

        # A token identifies the writer of a heartbeat. Another token means that another command has written it last.
        last_holder = lease_file.read_holder(folder / _DRIVER_FILE)
        if last_holder and last_holder.token != self._me.token and lease_file.read(folder / _FAILURE_FILE) is not None:
            lease_file.remove(folder / _FAILURE_FILE)

    def _prepare(self) -> bool:
        """Create the folder of the state files once the run's record exists, and return whether they may be written."""
        if self._is_active and not self._has_run and find_run_record(self._out):
            make_folder(self._out / HEARTBEATS)
            self._has_run = True
        return self._has_run

    def _renew_loop(self) -> None:
        """Renew the heartbeat until the run ends. Until the folder holds a run, retry every second."""
        while not self._ended.wait(lease_file.RENEW_S if self._has_run else 1.0):
            self.renew()


def read_run_state(run: Path) -> JobStatus:
    """Return whether an incomplete run is running, stopped or failed.

    If it was killed on another machine, this watches its heartbeat for 10 s.
    """
    folder = run / HEARTBEATS

    # A sighting has the content of the heartbeat file as `holder`, and `at_work` says whether its process is running.
    driver = lease_file.observe_lease(folder / _DRIVER_FILE)
    if driver and driver.at_work:
        return _make_status("running", driver.holder.taken_at)
    if failure := lease_file.read_holder(folder / _FAILURE_FILE):
        return _make_status("failed", failure.renewed_at, failure.error)
    return _make_status("stopped", driver.holder.renewed_at if driver else None)
