"""Ranks that hang, and ranks that are only slow. The tests move their clock, so a busy machine changes nothing."""

import json
import re
import signal
import time
from collections.abc import Callable
from pathlib import Path

import psutil
import pytest
import torch.distributed as dist

import faceloom.training.distributed.heartbeat
from faceloom.host.slurm import RETRY_EXIT_CODE
from faceloom.storage.location import location
from faceloom.training.config import ParallelConfig
from faceloom.training.distributed.heartbeat import Heartbeat, read_beats
from faceloom.training.distributed.parallel import finish, start
from tests.forks import FORKS
from tests.s3 import BUCKET, Endpoint
from tests.training.processes import run_ranks, start_ranks
from tests.waiting import wait_for

TIMEOUT_S = 0.25
PATIENCE_S = 120


class Clock:
    """The time of the ranks whose records are in ``folder``. It passes only when one of them, or the test, says so."""

    def __init__(self, folder: Path, timeout_s: float = TIMEOUT_S) -> None:
        self.folder = folder
        self._timeout_s = timeout_s
        self._tick_s = timeout_s / 4  # as often as the watch looks
        self._now = FORKS.RawValue("d")

    def monotonic(self) -> float:
        return self._now.value

    def heartbeat(self, rank: int) -> Heartbeat:
        faceloom.training.distributed.heartbeat.time = self
        return Heartbeat(self.folder, rank, self._timeout_s)

    def wait_for(self, happens: Callable[[], object]) -> None:
        """Asks seldom, because a look at records behind a URL takes several requests."""
        wait_for(lambda: happens() or time.sleep(self._tick_s / 2), PATIENCE_S)

    def tick(self, ticks: int = 1) -> None:
        """Each tick waits until all ranks have recorded the one before it, so none of them ever seems silent."""
        for _ in range(ticks):
            self.wait_for(self.try_tick)

    def try_tick(self, without: int | None = None) -> bool:
        """Tick if all ranks have recorded the present time; the rank ``without`` need not have."""
        recorded = {beat.written for beat in read_beats(self.folder) if beat.rank != without} == {self.monotonic()}
        if recorded:
            self._now.value += self._tick_s
        return recorded

    def jump(self, seconds: float) -> None:
        """Let time pass that no rank sees passing, as if all were suspended."""
        self._now.value += seconds


def lockstep_rank(clock: Clock, steps: int = 1_000_000, hang: tuple[int, int] | None = None) -> None:
    """Steps that end in a collective; rank ``hang[0]`` comes to step ``hang[1]`` a tick late and goes no further."""
    world = start(ParallelConfig())
    with clock.heartbeat(world.rank) as heartbeat:
        for step in range(steps):
            if (world.rank, step) == hang:
                wait_for(clock.monotonic, PATIENCE_S)
                heartbeat.beat(step, "reading")
                time.sleep(600)
            heartbeat.beat(step, "reading")
            time.sleep(0.01)
            heartbeat.beat(step, "reducing")
            try:
                dist.barrier()
            except RuntimeError:
                # gloo notices that another rank has ended the run. Wait on, as NCCL does, until this one sees why.
                time.sleep(600)
    finish()


def places(folder: Path) -> list[tuple[int, str]]:
    return [(beat.step, beat.phase) for beat in read_beats(folder)]


def test_a_rank_whose_process_is_stopped_is_named_by_the_others(tmp_path: Path) -> None:
    clock = Clock(tmp_path / "beats")
    ranks = start_ranks(tmp_path / "ranks", 2, lockstep_rank, clock)
    try:
        clock.wait_for(lambda: sum(step >= 2 for step, _ in places(clock.folder)) == 2)
        stopped = psutil.Process(ranks.processes[1].pid)
        ranks.signal(1, signal.SIGSTOP)
        wait_for(lambda: stopped.status() == psutil.STATUS_STOPPED, PATIENCE_S)
        while ranks.processes[0].is_alive() and clock.monotonic() < 10 * TIMEOUT_S:
            clock.wait_for(lambda: clock.try_tick(without=1) or not ranks.processes[0].is_alive())
        ranks.processes[0].join(PATIENCE_S)
        assert ranks.processes[0].exitcode == RETRY_EXIT_CODE
        assert re.search(rf"waiting for rank 1 \(host .*, pid {stopped.pid}\).*silent", ranks.output(0))
    finally:
        ranks.kill()


@pytest.mark.parametrize("remote", [False, True])
def test_a_rank_whose_main_loop_hangs_is_named(tmp_path: Path, s3: Endpoint, remote: bool) -> None:
    clock = Clock(location(f"s3://{BUCKET}/beats"), timeout_s=2) if remote else Clock(tmp_path / "beats")
    ranks = start_ranks(tmp_path / "ranks", 3, lockstep_rank, clock, 4, (1, 3))
    try:
        clock.wait_for(lambda: places(clock.folder) == [(3, "reducing"), (2, "reducing"), (3, "reducing")])
        clock.tick()
        clock.wait_for(lambda: (3, "reading") in places(clock.folder))
        clock.tick(5)  # one more than the timeout has
        assert ranks.wait(PATIENCE_S) == [RETRY_EXIT_CODE] * 3, ranks.outputs()
    finally:
        ranks.kill()
    for rank in range(3):
        output = ranks.output(rank)
        assert re.search(r"waiting for rank 1 .* in step 3, reading", output)
        assert "where the ranks are: step 3, reading: 1 (1); step 3, reducing: 2 (0, 2)" in output
        assert ("its stack traces follow" if rank == 1 else "its process is alive") in output


def waiting_rank(clock: Clock) -> None:
    """Rank 1 validates for ever, and rank 0 waits for it, with the usual timeout."""
    world = start(ParallelConfig())
    with clock.heartbeat(world.rank) as heartbeat:
        heartbeat.beat(0, "compiling")
        heartbeat.beat(
            1, "waiting" if world.is_rank_zero else "validating", None if world.is_rank_zero else 4 * TIMEOUT_S
        )
        time.sleep(600)


@pytest.mark.parametrize("ticks_before", [0, 8], ids=["both in time", "one overdue"])
def test_time_in_which_the_run_is_suspended_does_not_count(tmp_path: Path, ticks_before: int) -> None:
    clock = Clock(tmp_path / "beats")
    ranks = start_ranks(tmp_path / "ranks", 2, waiting_rank, clock)
    try:
        clock.wait_for(lambda: places(clock.folder) == [(1, "waiting"), (1, "validating")])
        clock.tick(ticks_before)
        for rank, process in enumerate(ranks.processes):
            ranks.signal(rank, signal.SIGSTOP)
            wait_for(lambda pid=process.pid: psutil.Process(pid).status() == psutil.STATUS_STOPPED, PATIENCE_S)
        clock.jump(3600)

        # Rank 0 wakes first, and judges the other by a heartbeat that is an hour old.
        def tick(without: int | None) -> None:
            clock.wait_for(lambda: clock.try_tick(without) or not ranks.processes[0].is_alive())
            assert ranks.processes[0].is_alive(), ranks.outputs()

        ranks.signal(0, signal.SIGCONT)
        for _ in range(2):
            tick(without=1)
        ranks.signal(1, signal.SIGCONT)
        for _ in range(3):
            tick(without=None)

        # The watchdog still works.
        def has_ended() -> bool:
            return RETRY_EXIT_CODE in [process.exitcode for process in ranks.processes]

        while not has_ended():
            assert clock.monotonic() < 3600 + 10 * TIMEOUT_S
            clock.wait_for(lambda: clock.try_tick() or has_ended())
    finally:
        ranks.kill()


def hanging_rank(folder: Path) -> None:
    """By the real clock."""
    start(ParallelConfig())
    with Heartbeat(folder, 0, TIMEOUT_S) as heartbeat:
        heartbeat.beat(0, "compiling")
        heartbeat.beat(1, "reading")
        time.sleep(600)


def test_the_rank_that_hangs_shows_where(tmp_path: Path) -> None:
    ranks = start_ranks(tmp_path / "ranks", 1, hanging_rank, tmp_path / "beats")
    assert ranks.wait(PATIENCE_S) == [RETRY_EXIT_CODE]
    assert "in hanging_rank" in ranks.output(0)


def slow_but_alive_rank(clock: Clock) -> None:
    world = start(ParallelConfig())
    too_long = 8  # ticks: five to be overdue, and three until each watch has judged the other's record of that

    def spend(ticks: int) -> None:
        dist.barrier()
        if world.is_rank_zero:
            clock.tick(ticks)
        dist.barrier()

    with clock.heartbeat(world.rank) as heartbeat:
        heartbeat.begin(5, "compiling")
        spend(too_long)
        if world.is_rank_zero:
            heartbeat.beat(6, "validating", allowance_s=60)
            heartbeat.beat(6, "waiting")
        spend(1)
        if not world.is_rank_zero:  # it comes to its phase after rank 0 has come to the next one
            heartbeat.beat(6, "validating", allowance_s=60)
        spend(too_long)
        for video in range(4):
            heartbeat.beat(6, f"video {video}")
            spend(too_long // 4)
        heartbeat.begin(6, "the next stage")
        spend(too_long)
    finish()


def test_what_is_slow_but_allowed_or_goes_on_is_left_alone(tmp_path: Path) -> None:
    run_ranks(tmp_path / "ranks", 2, slow_but_alive_rank, Clock(tmp_path / "beats"))


def test_a_rank_that_is_done_is_not_waited_for(tmp_path: Path) -> None:
    run_ranks(tmp_path / "ranks", 2, lockstep_rank, Clock(tmp_path / "beats"), 3)
    assert [(beat.rank, beat.phase, beat.step) for beat in read_beats(tmp_path / "beats")] == [
        (0, "done", 2),
        (1, "done", 2),
    ]


def test_what_an_earlier_run_left_is_not_taken_for_a_rank_of_this_one(tmp_path: Path) -> None:
    beats = tmp_path / "beats"
    run_ranks(tmp_path / "ranks", 1, lockstep_rank, Clock(beats), 1)
    (beats / "rank-00007.json").write_bytes((beats / "rank-00000.json").read_bytes())
    run_ranks(tmp_path / "ranks", 1, lockstep_rank, Clock(beats), 1)
    assert [path.name for path in beats.iterdir()] == ["rank-00000.json"]
    assert json.loads((beats / "rank-00000.json").read_text())["rank"] == 0


def rank_whose_clock_is_set(folder: Path) -> None:
    start(ParallelConfig())
    with Heartbeat(folder, 0, TIMEOUT_S) as heartbeat:
        heartbeat.beat(0, "computing")  # the first step may take an hour
        wall = time.time
        time.time = lambda: wall() + 3 * 3600
        # The watch judges after each record that it writes. The first two may be from before.
        written = set()
        wait_for(lambda: written.add(read_beats(folder)[0].written) or len(written) > 3, PATIENCE_S)
    finish()


def test_a_clock_that_is_set_does_not_end_a_run(tmp_path: Path) -> None:
    run_ranks(tmp_path / "ranks", 1, rank_whose_clock_is_set, tmp_path / "beats")
