"""One copy for the processes of a node. Threads stand in for them: their locks exclude each other in the same way."""

import threading
from concurrent.futures import ThreadPoolExecutor

import pytest

from faceloom.storage._shared_copies import shared_copy
from faceloom.storage.scratch import Scratch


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
        first = threads.submit(shared_copy, folders[0], "a.mp4", make)
        begun.wait()
        copies = list(threads.map(lambda folder: shared_copy(folder, "a.mp4", make), folders[1:]))
    assert (len(made), first.exception() is not None) == (1 + first_fails, first_fails)
    folders[0].close()
    assert [copy.read_bytes() for copy in copies] == [b"half and half"] * 2
    for folder in folders[1:]:
        folder.close()
    assert not [path for path in tmp_path.rglob("*") if path.is_file()]


def test_half_a_copy_of_a_killed_process_is_not_taken(tmp_path):
    with Scratch(str(tmp_path)) as killed, Scratch(str(tmp_path)) as own:
        (killed.folder / "a.mp4").write_bytes(b"half")
        assert shared_copy(own, "a.mp4", lambda path: path.write_bytes(b"whole")).read_bytes() == b"whole"
