"""Whether a run is running, has stopped or has failed, for any machine that sees its folder. This needs no torch.

Rank 0, or the driver of ``--ray``, renews ``heartbeats/driver.json`` and marks it when it ends. The file has the form of a
lease, but keeps nobody out. The first process that fails writes ``heartbeats/failure.json``; the others only lose that one.
"""

import json
import logging
import re
import threading
import time
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from dataclasses import replace
from functools import partial
from pathlib import Path

from faceloom.errors import CheckFailed, UserError
from faceloom.runtime import lease_file
from faceloom.runtime._job import JobStatus
from faceloom.runtime.lease_file import Holder
from faceloom.runtime.logs import NOTE
from faceloom.storage._guard import suspend_guard
from faceloom.storage._whole_files import file_names, make_folder, read_bytes
from faceloom.storage.location import is_remote
from faceloom.storage.storage_errors import scrubbed
from faceloom.training._steering.known import find_run_record
from faceloom.training.run_folder import HEARTBEATS, RECORD

logger = logging.getLogger(__name__)

_DRIVER = "driver.json"
_FAILURE = "failure.json"
_LAST_WRITE_S = 30.0
_WATCH_S = 10.0
_WATCH_REMOTE_S = 90.0
"""The ranks of earlier releases write every 5 s, or every minute behind a URL."""
_S3_SKEW_S = 3600.0
"""S3 refuses a machine whose clock is off by 15 minutes, so a file that seems this old is old."""
_status = partial(JobStatus, "train", "train")


class RunStateWriter:
    """Records the state of the run in ``out`` for one process. Trouble with the storage never ends the run.

    Only the process that ``leads`` says that the run is running. Nothing is written until the folder holds a run.
    """

    def __init__(self, out: Path, leads: bool) -> None:
        self._out = out
        self._leads = leads
        self._me = Holder.this_process("train")
        self._is_active = self._has_run = False
        self._ended = threading.Event()
        self._writing = threading.Lock()

    @contextmanager
    def recording(self, resume: bool) -> Iterator[None]:
        """The run is running during the block, and an error in it is its failure."""
        with suppress(Exception):  # the run's own checks explain a folder that cannot be read
            # A second start is refused, which says nothing about the run that is there.
            self._is_active = resume or RECORD not in file_names(self._out)
        if self._is_active and self._leads:
            self.renew()
            threading.Thread(target=self._renew_loop, name="state", daemon=True).start()
        try:
            yield
        except Exception as error:
            if not _follows_signal(error):
                is_ours = isinstance(error, UserError | CheckFailed)
                self.record_failure(str(error) if is_ours else f"{type(error).__name__}: {error}")
            raise
        finally:
            self._ended.set()
            self.renew()

    def renew(self) -> None:
        """Say now whether the run is running."""
        if not self._leads or not self._writing.acquire(timeout=_LAST_WRITE_S):
            return
        try:
            with suppress(Exception), suspend_guard():  # every fsspec backend has exceptions of its own
                if self._prepare():
                    self._forget_other_failure()
                    self._me = replace(self._me, renewed_at=time.time(), renewals=self._me.renewals + 1)
                    if self._ended.is_set():
                        self._me = replace(self._me, ended="stopped")
                    lease_file.write(self._out / HEARTBEATS / _DRIVER, self._me)
        finally:
            self._writing.release()

    def record_failure(self, message: str) -> None:
        """Record why the run fails, unless another rank has done so."""
        with suppress(Exception), suspend_guard():
            if self._prepare() and lease_file.read(path := self._out / HEARTBEATS / _FAILURE) is None:
                lease_file.create(
                    path, replace(self._me, renewed_at=time.time(), ended="failed", error=scrubbed(message))
                )

    def _forget_other_failure(self) -> None:
        """Remove the failure of another command: of the one before, or of one that was refused meanwhile."""
        folder = self._out / HEARTBEATS
        last = lease_file.read_holder(folder / _DRIVER)
        if last and last.token != self._me.token and lease_file.read(folder / _FAILURE) is not None:
            lease_file.remove(folder / _FAILURE)

    def _prepare(self) -> bool:
        """Make the folder of the files. Returns whether they may be written."""
        if self._is_active and not self._has_run and find_run_record(self._out):
            make_folder(self._out / HEARTBEATS)
            self._has_run = True
        return self._has_run

    def _renew_loop(self) -> None:
        while not self._ended.wait(lease_file.RENEW_S if self._has_run else 1.0):
            self.renew()


def _follows_signal(error: BaseException | None) -> bool:
    """Libraries turn an interruption into errors of their own."""
    return error is not None and (isinstance(error, KeyboardInterrupt) or _follows_signal(error.__context__))


def read_run_state(run: Path) -> JobStatus:
    """The state of a run that is not complete. If it was killed on another machine, this watches it for 10 s."""
    folder = run / HEARTBEATS
    driver = lease_file.sighting(folder / _DRIVER)
    if driver and driver.at_work:
        return _status("running", driver.holder.taken_at)
    if failure := lease_file.read_holder(folder / _FAILURE):
        return _status("failed", failure.renewed_at, failure.error)
    return _status("stopped", driver.holder.renewed_at) if driver else _judge_heartbeats(folder)


def _judge_heartbeats(folder: Path) -> JobStatus:
    """The state of a run of an earlier release, whose ranks have recorded only their phases."""
    paths = [folder / name for name in sorted(file_names(folder)) if re.fullmatch(r"rank-\d+\.json", name)]
    if not paths:
        return _status("stopped")
    first = paths[0]
    try:
        beat = read_bytes(first)
        written_at = first.stat().st_mtime
        if not re.search(rb'"phase": "(done"|[^"]*\(ended by )', beat) and _changes(first, beat, written_at):
            return _status("running")
    except FileNotFoundError:  # only a starting run removes them
        return _status("running")
    for path in paths:
        with suppress(OSError, ValueError, KeyError):
            rank = json.loads(read_bytes(path))
            if re.search(r"\(ended by (?!KeyboardInterrupt|SystemExit)", rank["phase"]):
                error = f"{rank['host']} (rank {rank['rank']}), {rank['phase']}; its output has the message"
                return _status("failed", written_at, error)
    return _status("stopped", written_at)


def _changes(path: Path, content: bytes, written_at: float) -> bool:
    """Watch whether a rank writes ``path`` again."""
    watch_s = _WATCH_REMOTE_S if is_remote(path) else _WATCH_S
    if str(path).startswith("s3://") and time.time() - written_at > _S3_SKEW_S:
        return False
    if is_remote(path):
        logger.log(NOTE, "an earlier release started this run; watching it for up to %.0f s", watch_s)
    end = time.monotonic() + watch_s
    while time.monotonic() < end:
        time.sleep(watch_s / 30)
        if lease_file.read(path) != content:
            return True
    return False
