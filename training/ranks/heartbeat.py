"""Ends a run in which a rank hangs, and names that rank.

Ranks meet in collective calls. When one of them hangs, all others soon wait for it, and neither gloo nor NCCL says which one
it is. Each rank therefore records what its main loop is doing. A rank that makes no progress reads the records of all ranks
to find the one that is furthest behind.

Clocks of different machines differ, and any of them may be set while the run goes on. So the records hold seconds since the
ranks met, which each rank counts on its monotonic clock.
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

from faceloom.storage._whole_files import file_names, make_folder, read_bytes, write_atomic
from faceloom.storage.location import AnyPath, is_remote, location
from faceloom.storage.storage_errors import reason

logger = logging.getLogger(__name__)

HUNG_EXIT_CODE = 75
"""Exit code of every rank that ends a hanging run: ``EX_TEMPFAIL``, a failure that may not occur at the next try."""

_FIRST_STEP_TIMEOUT_S = 3600.0
_WRITE_INTERVAL_S = 5.0
_UPLOAD_INTERVAL_S = 60.0
_DONE = "done"
_UNWRITTEN = "%s (rank %d) cannot write its heartbeat: %s; check --out there, or checkpoints will fail, too"


@dataclass(frozen=True)
class Beat:
    """What a rank's main loop last reported, and when its process last wrote. Times are seconds since the ranks met."""

    rank: int
    host: str
    pid: int
    step: int
    phase: str
    since: float
    """When the main loop reported this."""
    allowance_s: float
    """Seconds that may pass until its next report."""
    written: float
    """When the process wrote this record."""
    reports: int = 0
    """How many reports the main loop has made in this step."""

    def overdue(self, now: float) -> bool:
        """Whether the main loop has exceeded its time."""
        return self.phase != _DONE and now - self.since > self.allowance_s

    def progress(self) -> tuple[int, int, float]:
        """Orders ranks by how far they have come.

        All make the same reports. Their times say less: the rank that hangs may have entered the step last.
        """
        return self.step, self.reports, self.since


class Heartbeat:
    """Watches this rank's main loop and, if it makes no progress, those of all ranks.

    In its ``with`` block, ``folder/rank-NNNNN.json`` is written every few seconds, or every minute behind a URL, and holds
    what :meth:`beat` last reported. When all ranks have exceeded their time in a phase, this process prints which one is
    furthest behind and exits with :data:`HUNG_EXIT_CODE`. The launcher ends the others.

    A phase may take ``timeout_s``, or as long as :meth:`beat` allows. The very first step and the first step after
    :meth:`begin` compile, so their phases may take ``first_step_timeout_s``. All ranks must see ``folder``. Constructing a
    heartbeat is a collective call.
    """

    def __init__(
        self,
        folder: AnyPath,
        rank: int,
        timeout_s: float,
        first_step_timeout_s: float = _FIRST_STEP_TIMEOUT_S,
        *,
        _on_hang: Callable[[str], None] = lambda _: None,
    ) -> None:
        folder = location(folder)
        self._folder = folder
        self._rank = rank
        self._on_hang = _on_hang
        self._timeout_s = timeout_s
        self._first_s = max(first_step_timeout_s, timeout_s)
        self._first_step: int | None = None
        self._world = dist.get_world_size()
        self._every_s = min(_UPLOAD_INTERVAL_S if is_remote(folder) else _WRITE_INTERVAL_S, timeout_s / 4)
        self._is_failing = False
        self._ended = threading.Event()
        self._thread = threading.Thread(target=self._watch, name="heartbeat", daemon=True)
        if rank == 0:
            make_folder(folder)
            for stale in _records(folder):
                stale.unlink()
        dist.barrier()
        self._met = time.monotonic()
        self._told = (0, "starting", 0.0, self._first_s, 0)

    def begin(self, step: int, phase: str) -> None:
        """Like :meth:`beat`, at the start of a stage: until the next step, phases may take as long as in the first step."""
        self._first_step = step
        self.beat(step, phase)

    def beat(self, step: int, phase: str, allowance_s: float | None = None) -> None:
        """Report that the main loop has reached ``phase`` of ``step``, and may stay there for ``allowance_s``. Costs nothing.

        Call it whenever something is finished, such as a micro-batch or one of many files. Only progress keeps a run alive.
        """
        if self._first_step is None:
            self._first_step = step
        within = allowance_s or self._timeout_s
        allowed = max(within, self._first_s) if step == self._first_step else within
        earlier = self._told[4] if step == self._told[0] else 0
        self._told = (step, phase, self._elapsed_s(), allowed, earlier + 1)

    def __enter__(self) -> "Heartbeat":
        self._write()
        self._thread.start()
        return self

    def __exit__(self, kind: type[BaseException] | None, _: BaseException | None, __: TracebackType | None) -> None:
        self._ended.set()
        self._thread.join()
        # If this rank failed, it is the one that the others wait for.
        phase = _DONE if kind is None else f"{self._told[1]} (ended by {kind.__name__})"
        self._told = (self._told[0], phase, *self._told[2:])
        self._write()

    def _watch(self) -> None:
        while not self._ended.wait(self._every_s):
            # Taken first, so that a rank ends the run only after its record has told the others that it is overdue.
            now = self._elapsed_s()
            self._write()
            if self._beat().overdue(now):
                # What this rank itself wrote may still be on its way.
                others = [b for b in read_beats(self._folder) if b.rank != self._rank and b.rank < self._world]
                running = [self._beat(), *(b for b in others if b.phase != _DONE)]
                # A rank that is still within its time may be the one that the others wait for, wherever it is in the step.
                if all(self._is_stuck(beat) for beat in running):
                    self._abort_hung_run(min(running, key=lambda b: (not self._is_silent(b), b.progress())), running)

    def _elapsed_s(self) -> float:
        """Seconds since the ranks met."""
        return time.monotonic() - self._met

    def _beat(self) -> Beat:
        step, phase, since, allowance_s, reports = self._told
        return Beat(
            self._rank, socket.gethostname(), os.getpid(), step, phase, since, allowance_s, self._elapsed_s(), reports
        )

    def _write(self) -> None:
        path = self._folder / f"rank-{self._rank:05d}.json"
        record = json.dumps(asdict(self._beat()))
        try:
            if is_remote(path):
                write_atomic(path, record.encode())
            else:
                # Not flushed to the disk: such a small file is worth nothing after a crash, and a disk that is busy with a
                # checkpoint would block the watch.
                temporary = path.with_suffix(".tmp")
                temporary.write_text(record)
                temporary.replace(path)
            self._is_failing = False
        except OSError as error:  # a full disk does not end the run
            if not self._is_failing:
                logger.warning(_UNWRITTEN, socket.gethostname(), self._rank, reason(error))
            self._is_failing = True

    def _is_stuck(self, beat: Beat) -> bool:
        """Whether a rank was overdue when it last wrote, or has been silent since. A mere record may be out of date."""
        return beat.overdue(self._elapsed_s() if self._is_silent(beat) else beat.written)

    def _is_silent(self, beat: Beat) -> bool:
        return self._elapsed_s() - beat.written > 3 * self._every_s

    def _abort_hung_run(self, behind: Beat, running: list[Beat]) -> NoReturn:
        now = self._elapsed_s()
        if behind.rank == self._rank:
            state = "its stack traces follow:"
        elif self._is_silent(behind):
            state = (
                f"its process has been silent for {now - behind.written:.0f} s; it or its machine is stopped or dead"
            )
        else:
            state = "its process is alive, and its own output shows where it hangs"
        told = (
            f"the run hangs and waits for rank {behind.rank} (host {behind.host}, pid {behind.pid}), "
            f"which has been in step {behind.step}, {behind.phase}, for {now - behind.since:.0f} s"
        )
        sys.stderr.write(f"rank {self._rank}: {told}; {state}\nwhere the ranks are: {_whereabouts(running)}\n")
        if behind.rank == self._rank:
            faulthandler.dump_traceback(all_threads=True)
        sys.stderr.flush()
        self._on_hang(told)
        # The main thread is inside a collective call or a read, where no exception can reach it.
        os._exit(HUNG_EXIT_CODE)


def read_beats(folder: AnyPath) -> list[Beat]:
    """The last records of the ranks in ``folder``, by rank. Ranks that have not written any are left out."""
    folder = location(folder)
    beats = []
    with suppress(OSError):
        for path in _records(folder):
            with suppress(OSError, ValueError, TypeError):
                beats.append(Beat(**json.loads(read_bytes(path))))
    return beats


def _records(folder: Path) -> list[Path]:
    return [folder / name for name in sorted(file_names(folder)) if re.fullmatch(r"rank-\d+\.json", name)]


def _whereabouts(running: list[Beat]) -> str:
    """How many ranks are in which phase, those furthest behind first, with the numbers of the first few."""
    places: dict[tuple[int, str], list[int]] = {}
    for beat in sorted(running, key=Beat.progress):
        places.setdefault((beat.step, beat.phase), []).append(beat.rank)
    return "; ".join(
        f"step {step}, {phase}: {len(ranks)} ({', '.join(map(str, sorted(ranks)[:8]))}{', …' if len(ranks) > 8 else ''})"
        for (step, phase), ranks in places.items()
    )
