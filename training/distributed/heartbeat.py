"""End a run in which a rank hangs, and name that rank.

Ranks synchronise in collective calls. When one of them hangs, all others soon wait for it, and neither gloo nor NCCL
says which one it is. Each rank therefore writes a *heartbeat*: a small file that records the step and the *phase* (such
as "computing") of its main loop. A rank that makes no progress reads the heartbeats of all ranks to find the one that
is furthest behind.

Clocks of different machines differ, and any of them may be adjusted during the run. All times are therefore seconds
since a barrier at the start, which each rank counts on its monotonic clock. Time in which a rank was suspended counts
neither against its own phase, nor against the ranks from which it has not heard meanwhile.
"""

import faulthandler
import json
import logging
import os
import re
import socket
import sys
import threading
import time
from collections.abc import Callable
from contextlib import suppress
from dataclasses import asdict, dataclass
from pathlib import Path
from types import TracebackType
from typing import NoReturn

import torch.distributed as dist

from faceloom.host.slurm import RETRY_EXIT_CODE
from faceloom.runtime.suspension import PauseTracker
from faceloom.storage.location import AnyPath, location
from faceloom.storage.storage_errors import reason
from faceloom.storage.urls import is_remote
from faceloom.storage.whole_files import file_names, make_folder, read_bytes, write_atomic

logger = logging.getLogger(__name__)


_FIRST_STEP_TIMEOUT_S = 3600.0
_WRITE_INTERVAL_S = 5.0
_UPLOAD_INTERVAL_S = 60.0
_PAUSE_RESOLUTION_S = 1.0
_DONE_PHASE = "done"
_WRITE_FAILED_MESSAGE = (
    "%s (rank %d) cannot write its heartbeat: %s; check --out on that node, or checkpoints will fail too"
)


@dataclass(frozen=True)
class HeartbeatRecord:
    """One rank's heartbeat: what its main loop last reported. Times are seconds since the ranks' common start."""

    rank: int
    host: str
    pid: int
    step: int
    phase: str
    since: float
    """When the main loop reported this phase, plus the time for which the process has been suspended since."""
    allowance_s: float
    """How long the main loop may take until its next report."""
    written: float
    """When the process wrote this heartbeat, which it keeps doing while the main loop hangs."""
    reports: int = 0
    """How many reports the main loop has made in this step."""

    def overdue(self, now: float) -> bool:
        """Return whether the main loop has exceeded its allowance at the time ``now``. A finished rank is never overdue."""
        return self.phase != _DONE_PHASE and now - self.since > self.allowance_s

    def progress(self) -> tuple[int, int, float]:
        """Return a sort key that orders ranks by how far they have come.

        All ranks make the same reports, so their count shows the progress within a step. The time only breaks ties,
        because the rank that hangs may have entered the step last.
        """
        return self.step, self.reports, self.since


class Heartbeat:
    """A watchdog that ends the process if the run hangs. All ranks must construct it together.

    On rank 0, the constructor deletes the heartbeat files of an earlier run.

    In its ``with`` block, a thread writes what :meth:`beat` last reported to ``folder/rank-NNNNN.json``, every few
    seconds, or every minute in remote storage. When all running ranks have exceeded their time in a phase, this process
    prints which one is furthest behind, and exits with :data:`RETRY_EXIT_CODE`. The launcher ends the others.

    Args:
        folder: The folder of the heartbeat files, which all ranks must see.
        timeout_s: How long a phase may take, unless :meth:`beat` gives another allowance.
        first_step_timeout_s: How long a phase may take in the very first step, and in the first step after
            :meth:`begin`. These steps compile the model.
        on_hang: Called with a description of the hang just before the process exits. It may exit by itself.
    """

    def __init__(
        self,
        folder: AnyPath,
        rank: int,
        timeout_s: float,
        first_step_timeout_s: float = _FIRST_STEP_TIMEOUT_S,
        *,
        on_hang: Callable[[str], None] = lambda _: None,
    ) -> None:
        folder = location(folder)
        self._folder = folder
        self._rank = rank
        self._on_hang = on_hang
        self._timeout_s = timeout_s
        self._first_step_timeout_s = max(first_step_timeout_s, timeout_s)
        self._first_step: int | None = None
        self._world = dist.get_world_size()
        self._every_s = min(_UPLOAD_INTERVAL_S if is_remote(folder) else _WRITE_INTERVAL_S, timeout_s / 4)
        self._is_failing = False
        self._ended = threading.Event()
        self._thread = threading.Thread(target=self._watch, name="heartbeat", daemon=True)

        if rank == 0:
            make_folder(folder)
            for stale_path in _list_beat_files(folder):
                stale_path.unlink()
        dist.barrier()
        self._start_time = time.monotonic()
        self._pauses = PauseTracker(self._elapsed_s, min(self._every_s, _PAUSE_RESOLUTION_S))
        self._last_report = (0, "starting", 0.0, self._first_step_timeout_s, 0)
        """The step, the phase, the time of the report, its allowance in seconds, and the number of reports in this step."""

    def begin(self, step: int, phase: str) -> None:
        """Report the first phase of a new training stage. Until the next step, phases get the first step's longer
        timeout.
        """
        self._first_step = step
        self.beat(step, phase)

    def beat(self, step: int, phase: str, allowance_s: float | None = None) -> None:
        """Report that the main loop has reached ``phase`` of ``step``. This only updates memory, so it is cheap.

        Call it whenever something is finished, such as a micro-batch or one of many files. Only progress keeps a run
        alive.

        Args:
            allowance_s: How long the phase may take, instead of the default timeout. In a first step, the phase gets at
                least ``first_step_timeout_s``.
        """
        if self._first_step is None:
            self._first_step = step
        timeout_s = allowance_s or self._timeout_s
        allowed_s = max(timeout_s, self._first_step_timeout_s) if step == self._first_step else timeout_s

        # The count of reports restarts with each step.
        num_earlier_reports = self._last_report[4] if step == self._last_report[0] else 0
        self._last_report = (step, phase, self._elapsed_s(), allowed_s, num_earlier_reports + 1)

    def __enter__(self) -> "Heartbeat":
        self._pauses.start()
        self._write_beat()
        self._thread.start()
        return self

    def __exit__(self, kind: type[BaseException] | None, _: BaseException | None, __: TracebackType | None) -> None:
        self._ended.set()
        self._thread.join()
        self._pauses.stop()
        # A rank that failed must not report that it is done, because it is the one that the others wait for.
        phase = _DONE_PHASE if kind is None else f"{self._last_report[1]} (ended by {kind.__name__})"
        self._last_report = (self._last_report[0], phase, *self._last_report[2:])
        self._write_beat()

    def _watch(self) -> None:
        """Write this rank's heartbeat periodically, and abort the run once all running ranks are stuck."""
        while not self._ended.wait(self._every_s):
            # Read the time before writing, so that a rank ends the run only after its heartbeat has shown the others
            # that it is overdue.
            now = self._elapsed_s()
            self._write_beat()
            if self._make_beat().overdue(now):
                # This rank's own state comes from memory, because its file may not be visible yet.
                other_beats = [
                    beat for beat in read_beats(self._folder) if beat.rank != self._rank and beat.rank < self._world
                ]
                running_beats = [self._make_beat(), *(beat for beat in other_beats if beat.phase != _DONE_PHASE)]
                # A rank that is still within its time may be the one that the others wait for, wherever it is in the
                # step. Once all are stuck, blame a silent rank first, and otherwise the one that is furthest behind.
                if all(self._is_stuck(beat) for beat in running_beats):
                    self._abort_hung_run(
                        min(running_beats, key=lambda beat: (not self._is_silent(beat), beat.progress())), running_beats
                    )

    def _elapsed_s(self) -> float:
        """Return the seconds since the ranks' common start."""
        return time.monotonic() - self._start_time

    def _make_beat(self) -> HeartbeatRecord:
        """Return this rank's current heartbeat."""
        step, phase, since, allowance_s, reports = self._last_report
        now = self._pauses.read_time()
        since += self._pauses.count_paused_s(since, now)
        return HeartbeatRecord(
            self._rank, socket.gethostname(), os.getpid(), step, phase, since, allowance_s, now, reports
        )

    def _write_beat(self) -> None:
        """Write this rank's heartbeat file. A failure is logged once, until a write succeeds again."""
        path = self._folder / f"rank-{self._rank:05d}.json"
        record = json.dumps(asdict(self._make_beat()))
        try:
            if is_remote(path):
                write_atomic(path, record.encode())
            else:
                # The file is not flushed to the disk. It is worthless after a crash, and a disk that is busy with a
                # checkpoint would block the watchdog.
                temporary = path.with_suffix(".tmp")
                temporary.write_text(record)
                temporary.replace(path)
            self._is_failing = False
        except OSError as error:  # A full disk must not end the run.
            if not self._is_failing:
                logger.warning(_WRITE_FAILED_MESSAGE, socket.gethostname(), self._rank, reason(error))
            self._is_failing = True

    def _is_stuck(self, beat: HeartbeatRecord) -> bool:
        """Return whether a rank was overdue when it last wrote, or has fallen silent and is overdue by now.

        A live rank is judged at the time of its heartbeat, because it may have made progress since.
        """
        return beat.overdue(beat.written + (self._count_silence_s(beat) if self._is_silent(beat) else 0.0))

    def _is_silent(self, beat: HeartbeatRecord) -> bool:
        """Return whether a rank's heartbeat is more than three write intervals old."""
        return self._count_silence_s(beat) > 3 * self._every_s

    def _count_silence_s(self, beat: HeartbeatRecord) -> float:
        """Return the age of a heartbeat, without this process's pauses, in which its writer was probably suspended too."""
        now = self._pauses.read_time()
        return now - beat.written - self._pauses.count_paused_s(beat.written, now)

    def _abort_hung_run(self, culprit: HeartbeatRecord, running_beats: list[HeartbeatRecord]) -> NoReturn:
        """Print which rank hangs and where the others are, and exit the process with :data:`RETRY_EXIT_CODE`."""
        now = self._elapsed_s()
        if culprit.rank == self._rank:
            diagnosis = "its stack traces follow:"
        elif self._is_silent(culprit):
            diagnosis = (
                f"its process has been silent for {now - culprit.written:.0f} s; it or its machine is stopped or dead"
            )
        else:
            diagnosis = "its process is alive, and its own output shows where it hangs"

        message = (
            f"the run is stuck waiting for rank {culprit.rank} (host {culprit.host}, pid {culprit.pid}), "
            f"which has been in step {culprit.step}, {culprit.phase}, for {now - culprit.since:.0f} s"
        )
        sys.stderr.write(
            f"rank {self._rank}: {message}; {diagnosis}\nwhere the ranks are: {_describe_rank_phases(running_beats)}\n"
        )
        if culprit.rank == self._rank:
            faulthandler.dump_traceback(all_threads=True)
        sys.stderr.flush()
        self._on_hang(message)
        # Exit directly, because the main thread is inside a collective call or a read, where no exception can reach it.
        os._exit(RETRY_EXIT_CODE)


def read_beats(folder: AnyPath) -> list[HeartbeatRecord]:
    """Return the latest heartbeat of each rank, in rank order. Missing and unreadable ones are skipped."""
    folder = location(folder)
    beats = []
    with suppress(OSError):
        for path in _list_beat_files(folder):
            with suppress(OSError, ValueError, TypeError):
                beats.append(HeartbeatRecord(**json.loads(read_bytes(path))))
    return beats


def _list_beat_files(folder: Path) -> list[Path]:
    """Return the heartbeat files in ``folder``, in rank order."""
    return [folder / name for name in sorted(file_names(folder)) if re.fullmatch(r"rank-\d+\.json", name)]


def _describe_rank_phases(running_beats: list[HeartbeatRecord]) -> str:
    """Describe how many ranks are in each step and phase, furthest behind first, and name up to eight ranks of each."""
    ranks_by_phase: dict[tuple[int, str], list[int]] = {}
    for beat in sorted(running_beats, key=HeartbeatRecord.progress):
        ranks_by_phase.setdefault((beat.step, beat.phase), []).append(beat.rank)
    return "; ".join(
        f"step {step}, {phase}: {len(ranks)} ({', '.join(map(str, sorted(ranks)[:8]))}{', …' if len(ranks) > 8 else ''})"
        for (step, phase), ranks in ranks_by_phase.items()
    )
