"""A run is offered to be resumed as it was started."""

import json
import shlex
from dataclasses import asdict

import pytest
from torch.distributed.run import config_from_args, parse_args

from faceloom.host._launchers import RankLauncher, detect_launcher, list_usable_ranks
from faceloom.training._steering.status import suggest_resume


@pytest.fixture
def folder(tmp_path):
    (folder := tmp_path / "it's a $run").mkdir()
    return folder


def write_run(folder, launcher=None):
    record = {"config": {"stages": [{"name": "motion", "steps": 9}]}, "deciding": {}}
    (folder / "run.json").write_text(json.dumps(record | ({"launcher": asdict(launcher)} if launcher else {})))


def read_torchrun(command):
    """What torchrun itself makes of ``command``."""
    program, *words = shlex.split(command)
    assert program == "torchrun"
    config, _, arguments = config_from_args(parse_args(words))
    endpoint = config.rdzv_endpoint if config.max_nodes > 1 else ""
    return config.max_nodes, config.nproc_per_node, endpoint, arguments[arguments.index("-m") + 1 :]


@pytest.mark.parametrize(("nodes", "endpoint"), [(1, ""), (4, "gpu-0:29500")])
def test_torchrun_gets_its_nodes_and_ranks_again(folder, run, monkeypatch, nodes, endpoint):
    for name, value in {"GROUP_WORLD_SIZE": nodes, "LOCAL_WORLD_SIZE": 8, "MASTER_ADDR": "gpu-0"}.items():
        monkeypatch.setenv(name, str(value))
    monkeypatch.setenv("OMP_NUM_THREADS", "1")  # torchrun would set it
    write_run(folder, detect_launcher(8 * nodes))
    told = run("status", folder)[1]
    label, _, command = told.splitlines()[-1].partition(": ")
    assert read_torchrun(command) == (nodes, 8, endpoint, ["faceloom.training", "--out", str(folder), "--resume"])
    assert ("on each of its 4 nodes" in label, "note:" in told) == (nodes == 4, False)


def test_ray_gets_its_cluster_and_further_settings(folder):
    write_run(folder, RankLauncher("ray", 32, "head;ls:6379"))
    assert shlex.split(suggest_resume(folder, "a.b=[1, 2]")) == [
        *("faceloom", "train", "--ray", "--address", "head;ls:6379", "--workers", "32"),
        *("--out", str(folder), "--resume", "--set", "a.b=[1, 2]"),
    ]


def test_a_released_run_is_judged_by_its_heartbeats(folder, run, monkeypatch):
    monkeypatch.setenv("OMP_NUM_THREADS", "1")
    write_run(folder)
    assert "did not record its launcher" in run("status", folder)[1]
    assert suggest_resume(folder).startswith("faceloom train --out ")
    (folder / "heartbeats").mkdir()
    for rank in range(32):
        (folder / f"heartbeats/rank-{rank:05}.json").write_text(json.dumps({"host": f"gpu-{3 - rank // 8}"}))
    assert read_torchrun(suggest_resume(folder))[:3] == (4, 8, "gpu-3:29500")
    (folder / "ray").mkdir()
    assert suggest_resume(folder).startswith("faceloom train --ray --address auto --workers 32 ")


@pytest.mark.parametrize(
    ("gpus", "size", "micro", "replicas", "ranks"),
    [(24, 512, 1, 1, 16), (32, 8, 1, 1, 8), (8, 8, 2, 1, 4), (8, 24, 1, 3, 6), (0, 8, 1, 1, 1)],
)
def test_ranks_share_the_batch(gpus, size, micro, replicas, ranks):
    assert max(list_usable_ranks(gpus, size, micro, replicas), default=1) == ranks
