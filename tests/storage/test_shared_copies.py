"""One copy for the processes of a node. Threads stand in for them: their locks exclude each other in the same way."""

import threading
from concurrent.futures import ThreadPoolExecutor
from types import SimpleNamespace

import pytest

from faceloom.storage import kept_copies as _kept_copies
from faceloom.storage.scratch import Scratch
from faceloom.storage.shared_copies import ensure_shared_copy
from faceloom.storage.transfers import StorageConfig


@pytest.mark.parametrize("first_fails", [False, True])
def test_all_wait_for_one_copy_which_lasts_until_the_last_lets_go(tmp_path, first_fails):
    folders, made, begun = [Scratch(str(tmp_path)) for _ in range(3)], [], threading.Event()

    def make(path):
        made.append(path)
        with path.open("wb", buffering=0) as file:
            file.write(b"half")
            begun.set()
            while len(made) == 1 and path.stat().st_nlink < 3:
                begun.wait()
            if first_fails and len(made) == 1:
                raise ConnectionError
            file.write(b" and half")

    with ThreadPoolExecutor(3) as threads:
        first = threads.submit(ensure_shared_copy, folders[0], "a.mp4", make)
        begun.wait()
        copies = list(threads.map(lambda folder: ensure_shared_copy(folder, "a.mp4", make), folders[1:]))
    assert (len(made), first.exception() is not None) == (1 + first_fails, first_fails)
    folders[0].close()
    assert [copy.read_bytes() for copy in copies] == [b"half and half"] * 2
    for folder in folders[1:]:
        folder.close()
    assert not [path for path in tmp_path.rglob("*") if path.is_file()]


def test_half_a_copy_of_a_killed_process_is_not_taken(tmp_path):
    with Scratch(str(tmp_path)) as killed, Scratch(str(tmp_path)) as own:
        (killed.folder / "a.mp4").write_bytes(b"half")
        assert ensure_shared_copy(own, "a.mp4", lambda path: path.write_bytes(b"whole")).read_bytes() == b"whole"


def test_a_node_keeps_the_first_copies_that_fit_and_gives_way_on_a_full_disk(tmp_path, monkeypatch):
    disk, made = SimpleNamespace(total=1 << 40, free=1 << 39), []
    monkeypatch.setattr(_kept_copies.shutil, "disk_usage", lambda _: disk)
    monkeypatch.setattr(_kept_copies, "_is_in_memory", lambda _: False)
    kept = _kept_copies.DownloadCache(StorageConfig(scratch=str(tmp_path), kept_mib=2))
    for name in "abcabc":
        with Scratch(str(tmp_path)) as own:
            copy = ensure_shared_copy(
                own, name, lambda path: (made.append(path.name), path.write_bytes(bytes(1 << 20)))
            )
            kept.keep(name, str(copy))
    assert (made, kept.list_urls()) == ([*"abcc"], [*"ab"])
    disk.free = 1 << 36
    kept.make_room()
    assert not kept.list_urls()
    kept.close()
    assert not [path for path in tmp_path.rglob("*") if path.is_file()]
