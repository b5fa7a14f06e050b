"""Nodes that are set up wrongly get no work. Each has its own working folder, so ``HERE`` differs as a local disk does."""

import os
import shutil
import socket
import sys
import tarfile
import time
from contextlib import chdir
from pathlib import Path
from unittest.mock import Mock, patch

import pytest
import ray
from ray.cluster_utils import Cluster

from faceloom.errors import UserError
from faceloom.runtime import engine
from faceloom.runtime.nodes import bars, full_disk, predicted_resources, roster
from faceloom.runtime.nodes.check import ScratchSpace
from faceloom.runtime.nodes.needs import NodeRequirement, requirement_scope
from faceloom.runtime.nodes.placement import apply_placement, prefer_node
from faceloom.runtime.nodes.shutdown import disconnect
from faceloom.runtime.tasks import map_tasks
from tests.clusters import add_node
from tests.runtime.chain import Chain, Item, count_free, run
from tests.takedown.datasets import decision, make
from tests.waiting import wait_for

pytestmark = pytest.mark.skipif(sys.platform != "linux", reason="needs Linux")
HERE = Path("/proc/self/cwd")


class Hosts:
    def __init__(self, root):
        self.root, self.cluster = root, Cluster()
        self.ids = {name: self.add(name, cpus).node_id for name, cpus in (("head", 0), ("w1", 1), ("w2", 1))}

    def add(self, name, cpus=1):
        (self.root / name).mkdir()
        with chdir(self.root / name), patch.dict(os.environ, TEST_HOST=name):
            return add_node(self.cluster, cpus)

    def mount(self, path, *names):
        for name in ("head", *names):
            (self.root / name / path.name).symlink_to(path)
        return HERE / path.name


@pytest.fixture(scope="module")
def hosts(tmp_path_factory):
    made = Hosts(tmp_path_factory.mktemp("hosts"))
    ray.init(address=made.cluster.address, log_to_driver=False, logging_level="error")
    with chdir(made.root / "head"):
        yield made
    disconnect()
    made.cluster.shutdown()


def list_working():
    return set(map_tasks(lambda _: os.environ["TEST_HOST"], range(8), None))


def test_only_the_node_that_shares_the_output_works_and_each_is_asked_once(hosts, tmp_path, caplog, monkeypatch):
    out = hosts.mount(tmp_path, "w1")
    (twin := hosts.root / "w2" / tmp_path.name).mkdir()
    monkeypatch.setattr(bars, "_MIN_RECHECK_S", 600)
    monkeypatch.setattr(roster, "_start_node_check", asked := Mock(wraps=roster._start_node_check))
    with requirement_scope(NodeRequirement.from_path("output", out)):
        assert list_working() == {"w1"}
        assert (
            predicted_resources.predict_total_resources(None)["CPU"],
            len(predicted_resources.list_barred_resources()),
        ) == (1, 1)
        assert not [*tmp_path.iterdir(), *twin.iterdir()]
        progress = run(Chain(out), *([Item(name)] for name in "abcdef"), workers=2)
    assert (progress.outcomes, asked.call_count) == ({"made": 6}, 3)
    assert len([*tmp_path.glob("block *")]) == 6
    assert not [*twin.iterdir()]
    (line,) = (each for each in caplog.messages if "is excluded from the run" in each)
    assert f"{socket.gethostname()} does not see {out}, only another folder of that name; use a shared" in line
    assert list_working() == {"w1", "w2"}  # the next command may have another output


@pytest.mark.parametrize("deals", [False, True])
def test_a_file_that_only_a_node_lacks_is_no_failed_item(hosts, tmp_path, deals):
    (tmp_path / "clip").write_text("footage")
    folder = hosts.mount(tmp_path, "w1")
    # The check at the start sees only the first file. Late items keep one node from doing everything.
    files = [tmp_path / "clip", folder / "gone", *[folder / "clip"] * 6]
    blocks = [
        [Item(str(at), {"work": str(file)}), Item(f"late {at}", {"work": "late"})] for at, file in enumerate(files)
    ]
    options = {"workers": 2, "needs": {"work": {"CPU": 1}}, "files": lambda item: [item.orders["work"]]}
    with requirement_scope():
        progress = run(Chain(tmp_path), *blocks, deals=deals, **options)
        assert roster.list_barred_nodes() == [hosts.ids["w2"]]
    assert +progress.outcomes == {"made": 15, "failed: NotAFileError": 1}
    assert [file.name for file in tmp_path.glob("block *") if "Error" in file.read_text()] == ["block 1"]


def read_items(chain, files, order="{}", **options):
    """One block for each file."""
    blocks = [[Item(str(at), {"work": order.format(file)})] for at, file in enumerate(files)]
    options |= {"needs": {"work": {"CPU": 1}}, "files": lambda item: [str(files[int(item.name)])]}
    return +run(chain, *blocks, workers=2, **options).outcomes


def test_a_file_that_no_node_reads_is_one_failed_item(hosts, tmp_path, caplog):
    for name in ("clip", "own"):
        (tmp_path / name).write_text("footage")
    (own := hosts.root / "head/own").symlink_to(tmp_path / "own")
    files = [tmp_path / "clip", HERE / own.name, *[tmp_path / "clip"] * 2]
    with requirement_scope():
        assert read_items(Chain(tmp_path), files) == {"made": 3, "failed: NotAFileError": 1}
        assert not roster.list_barred_nodes()
    assert f"a file fails on every node: {socket.gethostname()} does not see {HERE / own.name}" in caplog.text


def test_a_run_waits_for_a_mount_that_comes_back_and_ends_if_it_does_not(hosts, tmp_path, monkeypatch):
    monkeypatch.setattr(bars, "_MIN_RECHECK_S", 0.5)
    for name in "ab":
        (tmp_path / name).write_text("footage")
    files = [tmp_path / "a", hosts.mount(tmp_path) / "b"]

    def pass_time(progress):
        if "does not see" in progress.waiting.get("work", ""):
            late.setattr(engine, "time", Mock(monotonic=lambda: time.monotonic() + 120, sleep=time.sleep))

    def mount(progress):
        if "does not see" in progress.waiting.get("work", "") and not (hosts.root / "w2" / tmp_path.name).exists():
            (hosts.root / "w2" / tmp_path.name).symlink_to(tmp_path)

    with requirement_scope():
        told = f"no work worker could start within 120 s: .* does not see {files[1]}"
        with monkeypatch.context() as late, pytest.raises(UserError, match=told):
            read_items(Chain(tmp_path), files, report=pass_time)
        assert read_items(Chain(tmp_path), files, report=mount) == {"made": 2}
        assert roster.list_barred_nodes() == [hosts.ids["w1"]]


def test_a_node_whose_mount_comes_late_works_then(hosts, tmp_path, monkeypatch, caplog):
    monkeypatch.setattr(bars, "_MIN_RECHECK_S", 0.2)
    with requirement_scope(NodeRequirement.from_path("output", hosts.mount(tmp_path, "w1"))):
        until = time.monotonic() + 1
        while time.monotonic() < until:
            assert roster.check_nodes() == {hosts.ids["w2"]}
        (hosts.root / "w2" / tmp_path.name).symlink_to(tmp_path)
        wait_for(lambda: not roster.check_nodes())
        assert list_working() == {"w1", "w2"}
    assert caplog.text.count("is excluded from the run") == 1
    assert not [*tmp_path.iterdir()]


@pytest.fixture
def disks(hosts, tmp_path, monkeypatch):
    """Sets the free MiB of w1 and w2, and returns members of an archive with so many MiB."""

    def measure(_):
        return ScratchSpace("/scratch", count_free(), count_free(), 20 << 20)

    def fill(w1, w2, *sizes):
        for name, free in (("w1", w1), ("w2", w2)):
            (hosts.root / name / "next").write_text(str(free))
            (hosts.root / name / "next").replace(hosts.root / name / "free")
        if sizes:
            with tarfile.open(tmp_path / "a.tar", "w") as archive, Path("/dev/zero").open("rb") as zeros:
                for size in set(sizes):
                    (member := tarfile.TarInfo(f"{size}.mp4")).size = size << 20
                    archive.addfile(member, zeros)
        return [f"{tmp_path}/a.tar!/{size}.mp4" for size in sizes]

    monkeypatch.setattr(full_disk, "_MEASURE", ray.remote(num_cpus=0)(measure))
    return fill


@pytest.mark.parametrize("deals", [False, True])
def test_a_file_that_fits_nowhere_ends_the_run_with_its_size_and_a_way_out(disks, tmp_path, deals):
    files = disks(20, 20, 2, 30, 2, 2, 2)
    with requirement_scope():
        with pytest.raises(UserError, match=r"no node has enough space for \S+/30\.mp4 \(30\.0 MiB\).*source_mib"):
            read_items(Chain(tmp_path), files, "copy {}", deals=deals)
        assert not roster.list_barred_nodes()
    assert not any("30.mp4" in block.read_text() for block in tmp_path.glob("block *"))


def test_a_node_that_is_too_small_fails_no_item_and_is_named_once(disks, tmp_path, caplog, monkeypatch):
    monkeypatch.setattr(bars, "_MIN_RECHECK_S", 600)
    files = disks(20, 3, *[5] * 6)
    blocks = [
        [Item(f"{at}", {"work": f"copy {file}"}), Item(f"late {at}", {"work": "late"})] for at, file in enumerate(files)
    ]
    with requirement_scope():
        progress = run(
            Chain(tmp_path), *blocks, workers=2, deals=True, needs={"work": {"CPU": 1}}, files=lambda _: files[:1]
        )
    assert +progress.outcomes == {"made": 12}
    (line,) = (record.getMessage() for record in caplog.records if record.levelname == "WARNING")
    assert f"has only 3.0 MiB free in its scratch folder /scratch, which is not enough for {files[0]} (5.0 MiB)" in line


@pytest.mark.parametrize("free", [0, 3])
def test_disks_that_are_full_for_a_moment_fail_no_item(disks, tmp_path, monkeypatch, free):
    monkeypatch.setattr(bars, "_MIN_RECHECK_S", 0.5)
    files, rule = disks(free, free, 5, 5), full_disk.FullDiskJudge.make_rulings

    def rule_and_free(judge, lacks):
        if rulings := rule(judge, lacks):
            disks(20, 20)
        return rulings

    monkeypatch.setattr(full_disk.FullDiskJudge, "make_rulings", rule_and_free)
    with requirement_scope():
        assert read_items(Chain(tmp_path), files, "copy {}") == {"made": 2}
        wait_for(lambda: not roster.check_nodes())


def test_disks_that_stay_too_small_for_all_items_end_the_run(disks, tmp_path, monkeypatch):
    monkeypatch.setattr(full_disk, "_FULL_DISK_GRACE_S", 0)
    files = disks(3, 3, *[5] * 60)
    with (
        requirement_scope(),
        pytest.raises(UserError, match=r"storage\.scratch.*5\.mp4 \(5\.0 MiB\)"),
    ):
        read_items(Chain(tmp_path), files, "copy {}")
    assert not [*tmp_path.glob("block *")]


def test_with_footage_only_on_the_head_nothing_begins(hosts, tmp_path):
    (tmp_path / "clip").write_text("footage")
    clip = str(hosts.mount(tmp_path) / "clip")
    with requirement_scope(), pytest.raises(UserError, match=f"no usable node is left.* does not see {clip}; mount it"):
        run(Chain(tmp_path), [Item("a")], files=lambda _: [clip])
    assert not (tmp_path / "hosts").exists()


@pytest.mark.parametrize(
    ("name", "told"), [("faceloom.__version__", "Faceloom"), ("faceloom.revisions.FLOW", "flow revision")]
)
def test_other_code_is_refused(hosts, monkeypatch, name, told):
    monkeypatch.setattr(name, "99")
    with requirement_scope(), pytest.raises(UserError, match=rf"has {told} [\d.]+, but the driver has 99; install"):
        list_working()


def test_commands_refuse_a_folder_that_is_not_shared(hosts, tmp_path, request):
    command, address = request.getfixturevalue("run"), ("--address", hosts.cluster.address)
    dataset = make(tmp_path / "set", [decision("a")], [decision("b")])
    for name in hosts.ids:
        shutil.copytree(dataset, hosts.root / name / "copy")
    assert command("verify", dataset, *address)[0] == 0
    for words in (
        ("verify", HERE / "copy"),
        ("shards", "repack", dataset, "--out", HERE / "new", "--samples-per-shard", 1),
    ):
        code, _, told = command(*words, *address)
        assert (code, "no usable node is left" in told) == (2, True), told


def test_a_late_node_works_only_after_its_check(hosts, tmp_path):
    out, task = hosts.mount(tmp_path, "w1", "w2"), ray.remote(num_cpus=0)(roster.refuse_unchecked_node)
    with requirement_scope(NodeRequirement.from_path("output", out)):
        assert not roster.check_nodes()
        good, bad = hosts.add("good"), hosts.add("bad")
        (hosts.root / "good" / tmp_path.name).symlink_to(tmp_path)
        try:
            with prefer_node(bad.node_id, strict=True), pytest.raises(roster.UncheckedNodeError):
                ray.get(apply_placement(task).remote())
            assert [roster.has_passed_check(node.node_id) for node in (good, bad)] == [True, False]
            assert list_working() == {"w1", "w2", "good"}
        finally:
            for node in (good, bad):
                hosts.cluster.remove_node(node)
