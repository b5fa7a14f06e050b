"""Repack, verify and takedown give the same on a cluster and in a bucket as in one process on a disk."""

import shutil
from pathlib import Path
from unittest.mock import Mock

import pytest

from faceloom.errors import UserError
from faceloom.managing import repack as repacking
from faceloom.managing.repack import repack
from faceloom.runtime.nodes.shutdown import disconnect
from faceloom.shards.catalogue import parallel_map as spreading
from faceloom.shards.verify import verify
from faceloom.takedown import takedown
from tests.shards.damaged_analysis import flip
from tests.takedown.datasets import decision, files, make


@pytest.fixture(scope="module")
def source(tmp_path_factory):
    blocks = [decision("a", "anna"), decision("d", kept=False)], [decision("c", "anna", kept=False), decision("b")]
    return make(tmp_path_factory.mktemp("spread") / "set", *blocks)


@pytest.mark.e2e
def test_only_large_work_starts_a_cluster_which_gives_the_same(source, tmp_path, run, monkeypatch):
    import ray

    monkeypatch.setattr(takedown, "_now", lambda: "2026-01-02T03:04:05Z")
    monkeypatch.setattr(spreading, "map_tasks", tasks := Mock(wraps=spreading.map_tasks))

    def work():
        monkeypatch.chdir(tmp_path)
        shutil.rmtree(tmp_path / "work", ignore_errors=True)  # a dataset records where its repacks are
        monkeypatch.chdir(shutil.copytree(source, tmp_path / "work/set").parent)
        told = [run("shards", "repack", "set", "--out", "new", "--samples-per-shard", 1, "--shuffle", 1)]
        flip(Path("new/shards/part-00001.base.tar"))
        told.append(run("shards", "repack", "new", "--out", "other", "--samples-per-shard", 1))
        told.append(run("takedown", "set", "--person", "anna", "--no-everywhere"))
        told += [run("verify", "set"), run("verify", "new")]
        assert [code for code, _, _ in told] == [0, 2, 1, 0, 1], told
        return [out for _, out, _ in told], told[1][2].splitlines()[-1], files(Path.cwd())

    small, was_connected = work(), ray.is_initialized()
    assert not tasks.called
    monkeypatch.setattr("faceloom.runtime.workload._MAX_LOCAL_READ_BYTES", 1)
    try:
        assert work() == small
        assert tasks.call_count >= 8
    finally:
        if not was_connected:
            disconnect()


def test_a_repack_into_a_bucket_can_be_repeated_and_overwrites_nothing(source, tmp_path, s3, run, monkeypatch):
    monkeypatch.setattr("faceloom.runtime.jobs.lease._SETTLE_S", 0.0)
    url, client = "s3://footage/new", s3.client()

    def refuses(key):
        client.put_object(Bucket="footage", Key=key, Body=b"mine")
        s3.lines.clear()
        with pytest.raises(UserError, match="already exists"):
            repack(source, url, 2)
        assert not s3.count("^(PUT|POST|DELETE)")
        client.delete_object(Bucket="footage", Key=key)

    refuses("new")
    refuses("new/README.md")
    with monkeypatch.context() as patch:
        patch.setattr(repacking, "update_card", Mock(side_effect=KeyboardInterrupt))
        with pytest.raises(KeyboardInterrupt):
            repack(source, url, 1)
    assert [problem.file for problem in verify(url)] == ["dataset.json"]
    refuses("new/shards/notes.txt")
    assert run("shards", "repack", source, "--out", url, "--samples-per-shard", 2)[0] == 0
    assert [line for line in s3.lines if line.startswith("PUT") and "driver" not in line][-1].endswith("/dataset.json")
    repack(source, tmp_path / "local", 2)
    shutil.rmtree(tmp_path / "local/derivatives")  # an upload gets no local path
    shutil.rmtree(s3.get_folder("new", tmp_path / "remote") / "catalogue")
    assert files(tmp_path / "remote") == files(tmp_path / "local")
    refuses("new/.faceloom-repack")
