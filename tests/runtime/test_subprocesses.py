import multiprocessing.connection
import os
import signal
import subprocess
import sys
import time
from contextlib import closing
from functools import partial
from multiprocessing.connection import Connection
from pathlib import Path
from types import SimpleNamespace

import psutil
import pytest

from faceloom.runtime.subprocesses import SubprocessPool, map_in_subprocesses
from faceloom.runtime.suspension import PauseTracker
from faceloom.storage import download_progress
from tests.e2e.command import lives
from tests.waiting import wait_for


def _work(item: str) -> str:
    if item == "poison":
        os.abort()
    if item.endswith("hangs"):
        Path(item).touch()
        time.sleep(600)
    if item == "dies while replying":
        Connection._send = _send_part_and_die
    return item.upper()


def _send_part_and_die(connection: Connection, data: bytes) -> None:
    os.write(connection.fileno(), data[:8])
    os.kill(os.getpid(), signal.SIGKILL)


def _get_pid(_item: None) -> int:
    return os.getpid()


def test_results_come_in_order_and_what_kills_its_process_costs_itself_only():
    assert list(map_in_subprocesses(_work, ["a", "poison", "b", "c", "poison"], workers=2, deadline_s=60)) == [
        "A",
        None,
        "B",
        "C",
        None,
    ]


def test_what_hangs_is_given_up(tmp_path, monkeypatch):
    hangs = tmp_path / "hangs"
    # Time passes only once the item hangs, however long a process takes to start.
    clock = SimpleNamespace(monotonic=lambda: 6 if hangs.exists() else 0)
    monkeypatch.setattr("faceloom.runtime.subprocesses.time", clock)
    assert list(map_in_subprocesses(_work, [str(hangs), "a"], workers=1, deadline_s=5)) == [None, "A"]


def _download(folder: Path) -> str:
    download_progress._MIN_INTERVAL_S = 0
    for step in range(3):
        wait_for((folder / f"send {step}").exists)
        download_progress.record_received(download_progress.REPORT_BYTES)
        (folder / f"received {step}").touch()
    return "arrived"


@pytest.mark.parametrize(("waits", "result"), [(True, "arrived"), (False, None)])
def test_the_time_starts_again_while_a_download_makes_progress(waits, result, tmp_path, monkeypatch):
    now = [0]

    def wait(connections, _timeout):
        """Let one part of the download arrive in 4 s, three times."""
        step = now[0] // 4
        if step == 3:
            return multiprocessing.connection.wait(connections)
        (tmp_path / f"send {step}").touch()
        wait_for((tmp_path / f"received {step}").exists)
        now[0] += 4
        return []

    monkeypatch.setattr("faceloom.runtime.subprocesses.time", SimpleNamespace(monotonic=lambda: now[0]))
    monkeypatch.setattr("faceloom.runtime.subprocesses.wait", wait)
    with closing(SubprocessPool(_download, waits_for_downloads=waits)) as pool:
        assert list(pool.map([tmp_path], 1, deadline_s=5)) == [result]


def test_a_suspension_does_not_count_against_an_item(monkeypatch):
    now = [0]

    def wait(connections, _timeout):
        """Wake up after an hour, before the process has had time to answer."""
        if now[0]:
            return multiprocessing.connection.wait(connections)
        now[0] = 3600
        return []

    monkeypatch.setattr("faceloom.runtime.subprocesses.time", SimpleNamespace(monotonic=lambda: now[0]))
    monkeypatch.setattr("faceloom.runtime.subprocesses.PauseTracker", lambda: PauseTracker(lambda: now[0]))
    monkeypatch.setattr("faceloom.runtime.subprocesses.wait", wait)
    assert list(map_in_subprocesses(_work, ["a"], workers=1, deadline_s=5)) == ["A"]


def test_a_process_that_dies_while_replying_does_not_block_the_others():
    assert list(map_in_subprocesses(_work, ["dies while replying", "a", "b"], workers=2, deadline_s=60)) == [
        None,
        "A",
        "B",
    ]


def test_a_process_that_dies_between_items_costs_no_item():
    with closing(SubprocessPool(_get_pid)) as pool:
        (first,) = pool.map([None], 1, 60)
        os.kill(first, signal.SIGKILL)
        wait_for(lambda: not pool._idle[0].is_alive)
        assert next(pool.map([None], 1, 60)) not in (None, first)


def _start_sleeper(_item: None) -> int:
    return subprocess.Popen(["sleep", "600"]).pid


@pytest.mark.usefixtures("_fresh_interpreters")
def test_a_forgotten_pool_leaves_no_process_behind():
    pool = SubprocessPool(_start_sleeper)
    (pid,) = pool.map([None], 1, 60)
    sleeper = psutil.Process(pid)
    del pool
    wait_for(lambda: not lives(sleeper))


@pytest.mark.usefixtures("_fresh_interpreters")
def test_a_script_without_a_guard_and_without_standard_streams_runs_once(tmp_path):
    (tmp_path / "script.py").write_text("""
from faceloom.runtime.subprocesses import map_in_subprocesses

results = list(map_in_subprocesses(abs, [-1], 1, 60))
with open("results", "a") as file:
    file.write(str(results))
""")
    subprocess.run(["sh", "-c", '"$0" script.py <&- >&- 2>&-', sys.executable], cwd=tmp_path, check=True)
    assert (tmp_path / "results").read_text() == "[1]"


def test_nothing_to_do_starts_nothing():
    assert list(map_in_subprocesses(_work, [], workers=2, deadline_s=1)) == []


def _fill_disk(_):
    Path("/dev/full").write_text("a result")


def test_a_disk_fault_at_the_start_is_raised_and_not_taken_for_a_crash():
    with pytest.raises(OSError, match="No space left"):
        list(map_in_subprocesses(str, ["a"], workers=1, deadline_s=60, start=partial(_fill_disk, "a")))


def test_a_disk_fault_is_raised_and_not_taken_for_a_crash():
    with pytest.raises(OSError, match="No space left"):
        list(map_in_subprocesses(_fill_disk, ["a"], workers=1, deadline_s=60))
