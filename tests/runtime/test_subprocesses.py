import multiprocessing.connection
import os
import signal
import time
from contextlib import closing
from multiprocessing.connection import Connection
from pathlib import Path
from types import SimpleNamespace

import pytest

from faceloom.runtime.subprocesses import SubprocessPool, map_in_subprocesses
from faceloom.runtime.suspension import PauseTracker
from faceloom.storage import download_progress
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


def _download(_item: None) -> str:
    download_progress._MIN_INTERVAL_S = 0
    for _ in range(3):
        download_progress.record_received(download_progress.REPORT_BYTES)
    return "arrived"


@pytest.mark.parametrize(("waits", "result"), [(True, "arrived"), (False, None)])
def test_the_time_starts_again_while_a_download_makes_progress(waits, result, monkeypatch):
    now = [0]

    def wait(connections, _timeout):
        """Let 2 s pass, and deliver a message every other time."""
        now[0] += 2
        return multiprocessing.connection.wait(connections) if waits and now[0] % 4 == 0 else []

    monkeypatch.setattr("faceloom.runtime.subprocesses.time", SimpleNamespace(monotonic=lambda: now[0]))
    monkeypatch.setattr("faceloom.runtime.subprocesses.wait", wait)
    with closing(SubprocessPool(_download, waits_for_downloads=waits)) as pool:
        assert list(pool.map([None], 1, deadline_s=5)) == [result]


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


def test_nothing_to_do_starts_nothing():
    assert list(map_in_subprocesses(_work, [], workers=2, deadline_s=1)) == []
