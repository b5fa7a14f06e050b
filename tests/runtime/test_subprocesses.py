import os
import time
from pathlib import Path
from types import SimpleNamespace

from faceloom.runtime.subprocesses import apart


def _work(item: str) -> str:
    if item == "poison":
        os.abort()
    if item.endswith("hangs"):
        Path(item).touch()
        time.sleep(600)
    return item.upper()


def test_results_come_in_order_and_what_kills_its_process_costs_itself_only():
    assert list(apart(_work, ["a", "poison", "b", "c", "poison"], workers=2, deadline_s=60)) == [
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
    assert list(apart(_work, [str(hangs), "a"], workers=1, deadline_s=5)) == [None, "A"]


def test_nothing_to_do_starts_nothing():
    assert list(apart(_work, [], workers=2, deadline_s=1)) == []
