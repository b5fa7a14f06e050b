"""One copy for the processes of a node. Threads stand in for them: their locks exclude each other in the same way."""

import subprocess
import sys
import threading
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from types import SimpleNamespace

import pytest

from faceloom.storage import node_cache, source_cache
from faceloom.storage.scratch import Scratch
from faceloom.storage.source_cache import SourceCache, SourceKeeper
from faceloom.storage.transfers import StorageConfig

_DIE_WHILE_WRITING = """
import os, sys
from faceloom.storage.source_cache import SourceCache
cache = SourceCache(sys.argv[1], "run")
cache.fetch("whole.mp4", lambda path: path.write_bytes(b"whole"))
cache.fetch("a.mp4", lambda path: (path.write_bytes(b"half"), os._exit(0)))
"""


def list_files(folder):
    return [path for path in folder.rglob("*") if path.is_file()]


@pytest.mark.parametrize("first_fails", [False, True])
def test_all_wait_for_one_copy_which_lasts_until_the_last_lets_go(tmp_path, monkeypatch, first_fails):
    caches, made, begun = [SourceCache(str(tmp_path), "run") for _ in range(3)], [], threading.Event()
    waiting, all_wait = set(), threading.Event()

    def sleep(_):
        waiting.add(threading.get_ident())
        if len(waiting) == 2:
            all_wait.set()

    def make(path):
        made.append(path)
        with path.open("wb", buffering=0) as file:
            file.write(b"half")
            begun.set()
            assert all_wait.wait(60)
            if first_fails and len(made) == 1:
                raise ConnectionError
            file.write(b" and half")

    monkeypatch.setattr(node_cache, "time", SimpleNamespace(sleep=sleep))
    with closing(SourceCache(str(tmp_path), "run")):
        with ThreadPoolExecutor(3) as threads:
            first = threads.submit(caches[0].fetch, "a.mp4", make)
            begun.wait()
            copies = list(threads.map(lambda cache: cache.fetch("a.mp4", make), caches[1:]))
        assert (len(made), first.exception() is not None) == (1 + first_fails, first_fails)
        for cache in caches:
            assert [copy.read_bytes() for copy in copies] == [b"half and half"] * 2
            cache.close()
        assert not [*tmp_path.rglob("*.mp4*")]
    assert not list_files(tmp_path)


def test_the_copies_of_a_killed_process_are_removed_and_half_a_copy_is_not_taken(tmp_path):
    with closing(SourceCache(str(tmp_path), "run")) as own:
        subprocess.run([sys.executable, "-c", _DIE_WHILE_WRITING, tmp_path], check=True)
        assert len([*tmp_path.rglob("*.mp4*")]) == 2
        copy = own.fetch("a.mp4", lambda path: path.write_bytes(b"whole"))
        assert (copy.read_bytes(), [*tmp_path.rglob("*.mp4*")]) == (b"whole", [copy])


def test_the_copies_of_a_killed_run_are_removed_by_the_next(tmp_path):
    subprocess.run([sys.executable, "-c", _DIE_WHILE_WRITING, tmp_path], check=True)
    assert list_files(tmp_path)
    Scratch(str(tmp_path)).close()
    assert not list_files(tmp_path)


@pytest.mark.parametrize("fills_up", [False, True])
def test_a_node_keeps_the_first_copies_that_fit_and_gives_way_on_a_full_disk(tmp_path, monkeypatch, fills_up):
    disk, made = SimpleNamespace(total=1 << 40, free=1 << 39), []
    monkeypatch.setattr(source_cache.shutil, "disk_usage", lambda _: disk)
    monkeypatch.setattr(source_cache, "_is_in_memory", lambda _: False)
    monkeypatch.setattr(source_cache, "_DISK_CHECK_INTERVAL_S", 600)
    keeper = SourceKeeper(StorageConfig(scratch=str(tmp_path), kept_mib=2), "run")
    for name in "abcabc":
        with closing(SourceCache(str(tmp_path), "run")) as own:
            own.fetch(f"{name}.mp4", lambda path: (made.append(path.name[0]), path.write_bytes(bytes(1 << 20))), name)
    assert (made, keeper.list_urls()) == ([*"abcc"], [*"ab"])
    if fills_up:
        disk.free = (1 << 40) // 10 - 1
        keeper.make_room()
        assert keeper.list_urls() == ["a"]
    with closing(SourceCache(str(tmp_path), "run")):
        keeper.close()
        assert not [*tmp_path.rglob("*.mp4")]
    assert not list_files(tmp_path)
