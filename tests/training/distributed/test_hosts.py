"""Ranks whose hosts differ. Each rank has a working folder of its own, so a relative path is one that is not shared."""

import os
import shutil
import socket
from dataclasses import replace
from pathlib import Path
from types import SimpleNamespace

import pytest

import faceloom
from faceloom.errors import UserError
from faceloom.training import trainer
from faceloom.training.checkpoint_files import latest_checkpoint
from faceloom.training.checkpoints import store
from faceloom.training.checkpoints.store import Checkpoints
from faceloom.training.config import ParallelConfig
from faceloom.training.distributed import parallel
from faceloom.training.distributed.heartbeat import Heartbeat
from tests.training.checkpoints.saved_state import SYNCHRONOUS, alone, tensors  # noqa: F401
from tests.training.datasets import add_latents, write_base
from tests.training.processes import run_ranks
from tests.training.tiny_runs import MOTION, job

ONE_STEP = [MOTION | {"steps": 1}]


@pytest.fixture(scope="module")
def dataset(tmp_path_factory):
    root = tmp_path_factory.mktemp("data") / "dataset"
    write_base(root, [(True,)])
    return add_latents(root)


@pytest.fixture
def root(tmp_path):
    """Holds the hosts' own folders, and a shared stand-in for a dataset."""
    for name in ("w0", "w1", "data"):
        (tmp_path / name).mkdir()
    (tmp_path / "data/dataset.json").write_text("{}")
    return tmp_path


def act_on_host(root, action, *arguments):
    host = f"w{os.environ['RANK']}"
    socket.gethostname = lambda: host
    os.chdir(root / host)
    try:
        return action(*arguments)
    except UserError as error:
        return str(error)


def end_of(root, action, *arguments):
    """The result or the message, which both ranks must share."""
    first, second = run_ranks(root / "logs", 2, act_on_host, root, action, *arguments, timeout_s=300)
    assert first == second
    return first


@pytest.mark.parametrize("resume", [False, True])
def test_an_output_of_the_same_name_is_refused_and_nothing_is_left(root, resume):
    (root / "w1/runs/a/checkpoints").mkdir(parents=True)
    assert end_of(root, trainer.train, job(root / "data", Path("runs/a"), resume)) == (
        f"w1 (rank 1) does not see {root}/w1/runs/a, only another folder of that name; use a shared folder or a bucket"
    )
    assert not [*(root / "w0").iterdir()]


@pytest.mark.parametrize("change", [{"data": ["own"]}, {"held_out": "own"}])
def test_a_dataset_that_one_host_lacks_is_named(root, change):
    shutil.copytree(root / "data", root / "w0/own")
    told = end_of(root, trainer.train, replace(job(root / "data", root / "run"), **change))
    assert told.startswith(f"w1 (rank 1) does not see {root}/w1/own; mount it")


def train_without(hidden, wanted):
    """All ranks take ``--from`` at the path of rank 0, so w1 is denied its files instead."""
    if os.environ["RANK"] == "1":
        real = Path.open
        Path.open = lambda path, *a, **k: real(Path("absent") if path.parent == hidden else path, *a, **k)
    return trainer.train(wanted)


def test_a_checkpoint_to_start_from_that_one_host_lacks_is_named(root):
    start = root / "first/checkpoints/step-00000002"
    start.mkdir(parents=True)
    (start / "checkpoint.json").write_text("{}")
    told = end_of(root, train_without, start, replace(job(root / "data", root / "run"), start=start))
    assert told.startswith(f"w1 (rank 1) does not see {start}")


def train_another_version(wanted):
    faceloom.__version__ = f"9.{os.environ['RANK']}"
    return trainer.train(wanted)


def test_another_version_is_named(root):
    told = end_of(root, train_another_version, job(root / "data", root / "run"))
    assert told.startswith("w1 (rank 1) has Faceloom 9.1, but rank 0 has 9.0; install")


def test_each_host_may_have_a_copy_of_the_dataset_if_it_is_whole(root, dataset):
    wanted = job(Path("copy"), root / "run", stages=ONE_STEP)
    shutil.copytree(dataset, root / "w0/copy")
    shutil.copytree(dataset, root / "w1/copy", ignore=shutil.ignore_patterns("*latents*"))
    assert end_of(root, trainer.train, wanted).startswith("w1 (rank 1) cannot start: ")
    assert not (root / "run").exists()

    shutil.copytree(dataset, root / "w1/copy", dirs_exist_ok=True)
    assert end_of(root, trainer.train, wanted) is True
    assert latest_checkpoint(root / "run/checkpoints").step == 1
    assert not [*(root / "run").rglob("*faceloom-tmp")]


def save_apart():
    parallel.start(ParallelConfig())
    with Checkpoints("checkpoints", SYNCHRONOUS) as checkpoints:
        checkpoints.save(2, tensors(1.0), {})


def test_a_checkpoint_without_the_file_of_a_rank_is_not_committed(root):
    for told in run_ranks(root / "logs", 2, act_on_host, root, save_apart):
        assert "step 2 could not be written: rank 0 cannot see the complete file __1_0.distcp, which w1 wrote" in told
    assert not [*(root / "w0/checkpoints").iterdir()]


@pytest.mark.parametrize(("lag_s", "missing"), [(60, []), (600, ["a"])])
def test_a_network_folder_gets_a_minute_to_show_a_whole_file(tmp_path, monkeypatch, lag_s, missing):
    slept = []

    def sleep(seconds):
        slept.append(seconds)
        (tmp_path / "a").write_text("whole" if sum(slept) >= lag_s else "wh")

    monkeypatch.setattr(store, "identify_disk", lambda _: None)
    monkeypatch.setattr(store, "time", SimpleNamespace(monotonic=lambda: sum(slept), sleep=sleep))
    assert store._wait_for_files(tmp_path, {"a": {"bytes": 5}}) == missing


@pytest.mark.usefixtures("alone")
def test_a_heartbeat_that_cannot_be_written_warns_once(tmp_path, caplog):
    heartbeat = Heartbeat(tmp_path / "beats", 0, 60)
    (tmp_path / "beats").rmdir()
    with heartbeat:
        pass
    (told,) = caplog.messages
    assert told.startswith(f"{socket.gethostname()} (rank 0) cannot write its heartbeat: No such file")
