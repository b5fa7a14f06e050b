"""A full or faulty disk on one machine ends the run, and is never blamed on an item."""

import errno
import resource
import zipfile
from pathlib import Path
from unittest.mock import Mock

import numpy as np
import pytest

from faceloom import cli
from faceloom.errors import UserError
from faceloom.runtime import engine
from faceloom.runtime.failures import Failure, Loss, make_write_error
from faceloom.runtime.jobs.lease import Lease
from faceloom.runtime.nodes import full_disk
from faceloom.runtime.nodes.check import ScratchSpace
from faceloom.storage.disk_space import find_disk_fault
from faceloom.storage.whole_files import replacement, write_atomic
from tests.runtime.chain import Chain, Item, run


@pytest.fixture
def chain(tmp_path, monkeypatch):
    monkeypatch.setattr(engine, "RESIZE_INTERVAL_S", 0)
    monkeypatch.setattr(engine, "TICK_S", 0.01)
    monkeypatch.chdir(tmp_path)
    return Chain(tmp_path)


def test_a_full_output_ends_the_run_at_once(chain, tmp_path):
    (tmp_path / "link").symlink_to("the folder")
    with pytest.raises(UserError, match=r"cannot write to the folder: Disk quota exceeded; free .* same command again"):
        run(chain, [Item("a", {"work": f"no room for {tmp_path}/link/clips/a.mp4"})])
    assert len(chain.processes("work", "a")) == 1
    assert not chain.told


def test_a_quota_that_the_free_space_does_not_show_ends_the_run(chain):
    with pytest.raises(UserError, match=r"scratch folder /fast: Disk quota exceeded.*storage\.scratch"):
        run(chain, [Item("a", {"work": "no room for /fast/faceloom-1000/1/a.mp4"})])
    assert not chain.told


def test_a_video_that_does_not_fit_is_named_with_a_way_out(chain, tmp_path, monkeypatch):
    monkeypatch.setattr(full_disk, "measure_scratch_space", lambda _: ScratchSpace("/fast", *[2 << 20] * 3))
    with zipfile.ZipFile(tmp_path / "in.zip", "w") as archive:
        archive.writestr("a.mp4", bytes(3 << 20))
    item = Item("a", {"work": "no room for /fast/faceloom-0/1/a.mp4"})
    with pytest.raises(UserError, match=r"enough space for \S+/a\.mp4 \(3\.0 MiB\).*storage\.source_mib"):
        run(chain, [item], files=lambda _: [f"{tmp_path}/in.zip!/a.mp4"])
    assert len(chain.processes("work", "a")) == 1


def test_an_item_waits_for_other_workers_to_delete_their_copies(chain, monkeypatch):
    spaces = [ScratchSpace("/fast", free, 9 << 20, 9 << 20) for free in (9 << 20, 0, 0)]
    monkeypatch.setattr(full_disk, "measure_scratch_space", lambda _: spaces.pop())
    progress = run(chain, [Item("a", {"work": "no room once"})])
    assert (chain.told, spaces, progress.losses) == ([("a", "made")], [], {})


@pytest.mark.parametrize(
    ("order", "message"),
    [
        ("EROFS", "cannot write to the folder: Read-only file system; mount it for writing"),
        ("EIO writing", "cannot write to {}: Input/output error; check that disk"),
    ],
)
def test_another_disk_fault_ends_the_run_after_a_second_try(chain, tmp_path, order, message):
    with pytest.raises(UserError, match=f"{message.format(tmp_path)}.*same command again") as raised:
        run(chain, [Item("a", {"work": order})])
    assert find_disk_fault(raised.value), "an export then deletes its half clips"
    assert (len(set(chain.processes("work", "a"))), chain.told, [*tmp_path.glob("*.mp4*")]) == (2, [], [])


def test_an_unreadable_source_fails_alone_and_a_worker_without_free_descriptors_is_replaced(chain):
    run(chain, [Item("a", {"work": "EIO reading"}), Item("b", {"work": "EMFILE once"})])
    assert dict(chain.told) == {"a": "failed: 2 OSError in work", "b": "made"}


def write_and_fail(path, error):
    """Return the failure of an item whose worker meets ``error`` while it writes a file."""
    try:
        with replacement(path):
            raise error
    except OSError as caught:
        return Failure.of(caught, "cut", of_item=True)


def test_a_denied_permission_is_a_disk_fault_only_for_a_write(tmp_path, monkeypatch):
    denied = PermissionError(errno.EACCES, "Permission denied")
    assert write_and_fail(tmp_path / "a.mp4", denied).error == "PermissionError"
    monkeypatch.setattr(Path, "open", Mock(side_effect=denied))
    with pytest.raises(PermissionError, match=f"{tmp_path}/a.mp4"):
        write_and_fail(tmp_path / "a.mp4", denied)


def test_a_write_that_numpy_reports_without_a_code_is_recognised(tmp_path):
    limits = resource.getrlimit(resource.RLIMIT_FSIZE)
    resource.setrlimit(resource.RLIMIT_FSIZE, (10_000, limits[1]))
    try:
        with pytest.raises(OSError, match=r"File too large|requested") as raised:
            write_atomic(tmp_path / "a.npy", lambda stream: np.save(stream, np.zeros(100_000)))
    finally:
        resource.setrlimit(resource.RLIMIT_FSIZE, limits)
    message = str(make_write_error(tmp_path / "a.npy", raised.value, "choose another --out"))
    assert message.startswith(f"cannot write to {tmp_path}: File too large; allow larger files")
    assert not [*tmp_path.iterdir()]


def test_too_many_open_files_name_the_limit(tmp_path):
    error = make_write_error(tmp_path, OSError(errno.EMFILE, "Too many open files", "a.mp4"))
    assert str(error).startswith("cannot open a.mp4: Too many open files; raise the limit with `ulimit -n`")


@pytest.mark.parametrize(
    "error",
    [
        OSError(errno.EDQUOT, "Disk quota exceeded"),
        OSError(errno.EROFS, "Read-only file system"),
        OSError(errno.EMFILE, "Too many open files"),
        RuntimeError("unable to write to file </torch_1>: No space left on device (28)"),
        ValueError("Error while serializing: I/O error: No space left on device (os error 28)"),
    ],
)
def test_a_full_disk_is_no_failure_however_it_is_wrapped(error):
    wrapper = UserError("the layer has failed")
    wrapper.__context__ = error
    with pytest.raises(OSError, match=r"No space left|quota|Read-only|open files"):
        Failure.of(wrapper, "layer", of_item=True)


def test_a_video_about_full_disks_can_fail():
    error = ValueError("No space left on device.mp4 has no video stream")
    assert Failure.of(error, "probe", of_item=True).error == "ValueError"


def test_a_loss_gives_the_systems_reason_without_the_temporary_file():
    message = Loss("face", 2, "OSError", "[Errno 5] Input/output error: '/tmp/x81.mp4'").message(
        "video", {"": "fix it"}
    )
    assert "Input/output error" in message
    assert "x81" not in message


def test_a_lease_that_cannot_be_written_leaves_no_file(tmp_path, monkeypatch):
    def write_nothing(path, _):
        path.touch()
        raise OSError(errno.ENOSPC, "No space left on device")

    monkeypatch.setattr(Path, "write_bytes", write_nothing)
    with pytest.raises(UserError, match=f"{tmp_path}: No space left"), Lease(tmp_path / "driver.json", "card"):
        pass
    assert not [*tmp_path.iterdir()]


def test_any_command_ends_with_a_sentence(capsys, tmp_path, monkeypatch):
    def fill_up(_):
        raise OSError(errno.ENOSPC, "No space left on device", str(tmp_path / "table.parquet"))

    monkeypatch.setattr(cli, "_build_command", fill_up)
    with pytest.raises(SystemExit, match="2"):
        cli.main(["status"])
    assert f"cannot write to {tmp_path}: No space left on device" in capsys.readouterr().err
