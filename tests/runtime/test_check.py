"""A node compares with what the driver has seen. Here, the world changes between the two looks."""

import errno
import os
import tarfile
import threading
from concurrent.futures import ThreadPoolExecutor
from types import SimpleNamespace
from unittest.mock import Mock

import pytest

from faceloom.runtime.nodes import check
from faceloom.runtime.nodes.needs import NodeRequirement


def tell(sight, **options):
    fault = check.find_node_fault(check.get_code_versions(), [sight], **{"cache_s": 0, **options})
    return fault and fault.message


def test_only_a_network_folder_gets_time_to_show_the_marker(tmp_path, monkeypatch):
    sight = check.take_path_snapshot(NodeRequirement.from_path("output", tmp_path))
    hidden = next(tmp_path.iterdir()).rename(tmp_path / "hidden")
    monkeypatch.setattr(check, "identify_disk", lambda _: "own disk")
    assert "only another folder of that name" in tell(sight, cache_s=3600)
    monkeypatch.setattr(check, "identify_disk", lambda _: None)
    threading.Timer(0.2, hidden.rename, [sight.file]).start()
    assert tell(sight, cache_s=60) is None
    check.remove_marker(sight)
    assert not [*tmp_path.iterdir()]


def test_an_unfinished_copy_of_a_source_is_noticed(tmp_path):
    (clip := tmp_path / "clip.mp4").write_bytes(bytes(200_000))
    assert tell(sight := check.take_path_snapshot(NodeRequirement.from_path("source", clip))) is None
    clip.write_bytes(bytes(100_000))
    assert tell(sight).startswith(f"sees a different {clip} from the driver")


@pytest.mark.parametrize("path", ["/absent/clip.mp4", "unknown://clip.mp4", "a\0b"])
def test_what_the_driver_lacks_is_asked_of_no_node(path):
    assert tell(check.take_path_snapshot(NodeRequirement.from_path("source", path))) is None


def test_another_user_is_named(tmp_path, monkeypatch):
    sight = check.take_path_snapshot(NodeRequirement.from_path("output", tmp_path))
    monkeypatch.setattr("tempfile.NamedTemporaryFile", Mock(side_effect=OSError(errno.EACCES, "denied")))
    assert tell(sight).startswith(f"has no permission to write to {tmp_path} with uid {os.getuid()}")


def test_only_footage_that_is_copied_needs_room(tmp_path, monkeypatch):
    with tarfile.open(tmp_path / "all.tar", "w") as tar:
        tar.add(__file__, "clip.mp4")
    monkeypatch.setattr("shutil.disk_usage", lambda _: SimpleNamespace(free=0, total=1 << 30))
    assert tell(check.take_path_snapshot(NodeRequirement.from_path("source", __file__))) is None
    told = tell(
        check.take_path_snapshot(NodeRequirement.from_path("source", f"{tmp_path}/all.tar!/clip.mp4")),
        scratch=str(tmp_path),
    )
    assert told == f"has only 0.0 MiB free in its scratch folder {tmp_path}; free some space, or set storage.scratch"


def test_a_bucket_takes_two_requests_and_must_be_the_same(s3):
    sight = check.take_path_snapshot(NodeRequirement.from_path("output", "s3://footage/out"))
    s3.lines.clear()
    assert tell(sight) is None
    assert [line.split()[0] for line in s3.lines] == ["GET", "PUT"]
    check.remove_marker(sight)
    assert "AWS_ENDPOINT_URL" in tell(sight)
    assert not s3.client().list_objects_v2(Bucket="footage", Prefix="out")["KeyCount"]


def test_a_mount_that_hangs_is_named(monkeypatch):
    answers = threading.Event()
    monkeypatch.setattr(check, "_HANGS_S", 0.01)
    monkeypatch.setattr(check, "compare_path_snapshot", lambda *_: answers.wait())
    fault = check.find_fault_with_timeout({}, [check.PathSnapshot(NodeRequirement("folder", "/mnt/nfs"))], None)
    answers.set()
    assert fault.message.startswith("gets no response from /mnt/nfs")


def test_workers_that_come_and_go_are_no_fault_of_the_scratch_folder(tmp_path):
    with ThreadPoolExecutor(4) as threads:
        rooms = list(threads.map(check.measure_scratch_space, [str(tmp_path)] * 400))
    assert {room.fault for room in rooms} == {None}
