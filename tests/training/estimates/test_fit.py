"""What would stop a stage is found before step 1, by the plan and the run alike. The GPUs are made up; CPUs compute."""

import json
import re
import shlex
from dataclasses import replace

import pytest
import ray
import torch
from ray.cluster_utils import Cluster

from faceloom.config import load
from faceloom.errors import UserError
from faceloom.training import ray_launch, trainer
from faceloom.training.config import TrainConfig
from faceloom.training.distributed import nodes
from faceloom.training.distributed.gpus import GpuSpec
from faceloom.training.estimates.fit import check_stages_fit
from faceloom.training.estimates.plan import plan
from faceloom.training.job import Job
from faceloom.training.networks.model import build_model
from faceloom.training.trainer import train
from tests.clusters import add_node
from tests.training.tiny_runs import CONFIG, MOTION, dataset, job  # noqa: F401 - a fixture

# ruff: noqa: F811 - fixtures are arguments

FIRST = MOTION | {"steps": 1}
LAST = {"name": "joint", "steps": 1, "lr": 1e-3, "trainable": [".*"], "strategy": "fsdp"}
TINY = CONFIG | {"stages": [FIRST, LAST], "batch": {"size": 16}, "ema": {"decay": 0}}


def tiny(**changes):
    return TrainConfig.model_validate(TINY | changes)


@pytest.fixture
def smi(tmp_path, monkeypatch):
    """``smi(count, name, mib)`` gives this machine so many GPUs. The working folder has ``tiny.yaml``."""

    def write(count, name="NVIDIA A800-SXM4-80GB", mib=81920):
        path = tmp_path / "nvidia-smi"
        rows = f"echo '{name}, {mib}, {mib}, 580.1'\n" * count
        path.write_text(f'#!/bin/sh\ncase "$1" in *=name,*) ;; *) exit 2;; esac\n{rows}')
        path.chmod(0o755)

    monkeypatch.setenv("PATH", f"{tmp_path}:/usr/bin:/bin")
    for name in ("CUDA_VISIBLE_DEVICES", "RAY_ADDRESS", "RANK", "LOCAL_RANK"):
        monkeypatch.delenv(name, raising=False)
    monkeypatch.chdir(tmp_path)
    (tmp_path / "tiny.yaml").write_text(json.dumps({"train": TINY}))
    return write


def under_torchrun(monkeypatch, ranks, local):
    for name, value in {"RANK": 0, "LOCAL_RANK": 0, "WORLD_SIZE": ranks, "LOCAL_WORLD_SIZE": local}.items():
        monkeypatch.setenv(name, str(value))


PLAN = ("train", "--config", "tiny.yaml", "--plan")


def test_replicas_that_the_last_stage_would_refuse_are_refused_before_the_first(dataset, tmp_path, run, smi):
    with pytest.raises(UserError, match=r"parallel\.replicas is 4") as refusal:
        train(job(dataset, tmp_path / "run", stages=[FIRST, LAST], parallel={"replicas": 4}))
    assert not (tmp_path / "run").exists()
    smi(0)
    assert str(refusal.value) in run(*PLAN, "--set", "parallel.replicas=4")[2]


def test_replicas_do_not_matter_without_a_sharded_stage(run, smi):
    smi(0)
    assert run(*PLAN, "--set", "parallel.replicas=4", "--set", "stages.joint.strategy=ddp")[0] == 0


def test_only_what_is_certain_is_refused_and_only_for_the_stages_to_come(dataset, tmp_path, monkeypatch, caplog):
    config = tiny(batch={"size": 2})
    model = build_model(config.model, config.codec, config.data.grid, guider=False)
    state = 4 * 4 * sum(each.numel() for each in model.parameters())  # a weight, its gradient and two moments
    wanted = Job(config, [dataset], tmp_path / "run")
    monkeypatch.setattr(trainer, "_read_gpu_spec", lambda _: GpuSpec("X", state - 1, is_old=False))
    with pytest.raises(UserError, match="stage joint cannot fit"):
        train(wanted)
    assert not wanted.out.exists()
    monkeypatch.setattr(trainer, "_read_gpu_spec", lambda _: GpuSpec("X", state, is_old=False))
    assert train(wanted)
    assert "stage joint may run out of memory" in caplog.text
    monkeypatch.setattr(trainer, "_read_gpu_spec", lambda _: GpuSpec("X", 1, is_old=False))
    assert train(replace(wanted, resume=True, config=tiny(batch={"size": 2}, parallel={"replicas": 4})))


def advice(caplog, config, ranks, memory):
    caplog.clear()
    try:
        check_stages_fit(Job(config, (), "run"), config, ranks, GpuSpec("X", memory, is_old=False))
    except UserError as error:
        return str(error)
    return caplog.text


def peak(config, ranks):
    return max(stage.memory_total for stage in plan(config, ranks, memory=0).stages)


def test_the_advised_gpus_are_the_fewest_that_fit(caplog):
    config = tiny(stages=[LAST])
    memory = int(peak(config, 4) / 0.949)
    assert "it would fit on 4 GPUs" in advice(caplog, config, 1, memory)
    assert advice(caplog, config, 2, memory)
    assert not advice(caplog, config, 4, memory)


@pytest.mark.parametrize(
    ("changes", "setting"),
    [
        ({"parallel": {"replicas": 4}}, "parallel.replicas=1"),
        ({"batch": {"size": 16, "micro": 4}}, "batch.micro=1"),
        ({"parallel": {"activation_checkpointing": False}}, "parallel.activation_checkpointing=true"),
    ],
)
def test_the_setting_that_would_fit_is_named(caplog, changes, setting):
    memory = int(peak(tiny(stages=[LAST]), 4) / 0.949)
    assert re.findall(r"--set ([\w.=]+)", advice(caplog, tiny(stages=[LAST], **changes), 4, memory)) == [setting]


def test_a_setting_is_named_that_lets_fewer_gpus_do(caplog):
    memory = int(peak(tiny(stages=[LAST]), 4) / 0.949)
    told = advice(caplog, tiny(stages=[LAST], parallel={"replicas": 2}), 2, memory)
    assert "it would fit on 8 GPUs, or on 4 GPUs with --set parallel.replicas=1" in told


def test_the_tightest_rank_is_read_from_torch(monkeypatch):
    properties = type("Properties", (), {"name": "Tesla T4", "total_memory": 15 << 30})
    monkeypatch.setattr(torch.cuda, "get_device_properties", lambda _: properties)
    monkeypatch.setattr(torch.cuda, "get_device_capability", lambda _: (7, 5))
    cards = [trainer._read_gpu_spec(torch.device(kind)) for kind in ("cpu", "cuda")]
    assert cards == [None, GpuSpec("Tesla T4", 15 << 30, is_old=True)]
    small, large = GpuSpec("L4", 22 << 30, is_old=False), GpuSpec("A800", 80 << 30, is_old=False)
    assert (trainer.find_limiting_gpu([large, None, small]), trainer.find_limiting_gpu([small, *cards])) == (
        small,
        cards[1],
    )


def test_the_papers_run_on_one_of_eight_gpus_is_told_all_before_anything_is_there(run, smi):
    smi(8)
    models = ("--set", "model.init=/no/CogVideoX", "--set", "codec.vae_model=/no/vae")
    code, told, warned = run("train", "--plan", "--data", "talks", "--held-out", "others", *models)
    assert (code, "days on 1 × NVIDIA A800-SXM4-80GB" in told) == (0, True)
    assert re.search(r"uses 1 of 8 GPUs; to use all, run: faceloom train --workers 8 .*/no/vae", warned)
    # 5.7 billion parameters of 16 bytes, and 36 GiB besides.
    assert re.search(r"stage joint cannot fit: .* 84\.\d of them .* has 80\.0 GiB; it would fit on 4 GPUs", warned)
    missing = re.findall(r"^missing: .*?(/no/\w+|talks|others)", told, re.MULTILINE)
    assert missing == ["/no/CogVideoX", "/no/vae", "talks", "others"]


def test_a_run_names_the_command_that_uses_idle_gpus(run, smi, monkeypatch):
    smi(8)
    jobs = []
    monkeypatch.setattr(trainer, "train", lambda each: not jobs.append(each))
    given = ("--config", "tiny.yaml", "--data", "a b", "--data", "c", "--out", "run", "--set", "seed=3", "--resume")
    words = shlex.split(run("train", *given)[2].partition("to use all, run: ")[2])
    launches = []
    monkeypatch.setattr("faceloom.training.local_launch.launch_local_ranks", lambda *launch: launches.append(launch))
    assert run(*words[1:]) == (0, "", "")
    ((num_ranks, rank_words),) = launches
    assert num_ranks == 8
    under_torchrun(monkeypatch, num_ranks, num_ranks)
    assert run("train", *rank_words) == (0, "", "")
    assert jobs[0] == jobs[1]


@pytest.mark.parametrize(
    ("gpus", "world", "options", "planned", "note"),
    [
        (1, None, (), 1, None),
        (8, None, ("--gpus", 16), 16, None),
        (8, None, ("--ray",), 8, None),
        (8, None, ("--ray", "--workers", 2), 2, "uses 2 of 8 GPUs; to use all, set --workers 8"),
        (8, None, ("--ray", "--workers", 16), 16, "the cluster has 8 GPUs; add nodes, or set --workers 8"),
        (6, None, (), 1, "uses 1 of 6 GPUs; to use 4, run: faceloom train --workers 4"),
        (8, None, ("--workers", 8), 8, None),
        (8, None, ("--workers", 2), 2, "uses 2 of 8 GPUs; to use all, set --workers 8"),
        (6, (4, 4), (), 4, "uses 4 of 6 GPUs; batch.size 16 cannot be divided"),
        (8, (16, 8), (), 16, None),
        (8, (4, 2), (), 4, "uses 4 of 16 GPUs; to use all, start torchrun with --nproc-per-node 8"),
    ],
)
def test_a_plan_is_for_the_gpus_that_the_command_would_use(run, smi, monkeypatch, gpus, world, options, planned, note):
    def stop(_settings, ranks, kind, mfu, memory):
        raise UserError(f"{ranks} × {kind} with {memory >> 20}")

    monkeypatch.setattr("faceloom.training.estimates.plan.plan", stop)
    smi(gpus, "NVIDIA L40S", 46068)
    if world:
        under_torchrun(monkeypatch, *world)
    *notes, last = run(*PLAN, *options)[2].splitlines()
    assert last == f"error: {planned} × NVIDIA L40S with 46068"
    assert [note in line for line in notes] == [True] if note else not notes


def test_a_plan_asks_the_nodes_of_its_cluster_for_their_gpus(run, smi, tmp_path, monkeypatch):
    smi(4, "NVIDIA L40S", 46068)
    with (tmp_path / "nvidia-smi").open("a") as script:
        script.write("echo 'Quadro P620, 2048, 2048, 580.1'\n")
    monkeypatch.setenv("CUDA_VISIBLE_DEVICES", "0,1,2,3")  # The node does not offer its display card.
    cluster = Cluster()
    add_node(cluster, 1, num_gpus=4, include_dashboard=False)
    try:
        options = ("--ray", "--address", cluster.address, "--set", "parallel.activation_checkpointing=auto")
        code, told, warned = run(*PLAN, *options)
    finally:
        cluster.shutdown()
    assert (code, warned) == (0, "")
    assert re.search(r"4 GPUs × .* on NVIDIA L40S.* of 45 GiB", told, re.DOTALL)


@pytest.mark.parametrize("visible", ["", "-1", "3", "3,-1,4"])
def test_gpus_that_are_hidden_are_not_idle(run, smi, monkeypatch, visible):
    smi(8)
    monkeypatch.setenv("CUDA_VISIBLE_DEVICES", visible)
    monkeypatch.setattr(trainer, "train", lambda _: True)
    assert run("train", "--config", "tiny.yaml", "--data", "a", "--out", "run") == (0, "", "")


def test_without_one_of_four_nodes_the_advised_workers_can_share_the_batch(monkeypatch):
    four = [{"NodeID": n, "NodeManagerHostname": n, "Alive": True, "Resources": {"GPU": 8}} for n in "abcd"]
    monkeypatch.setattr(ray, "nodes", lambda: four)
    monkeypatch.setattr(nodes, "list_barred_nodes", lambda: ["d"])
    monkeypatch.setattr(nodes, "check_nodes", lambda *_, **__: None)
    with pytest.raises(UserError, match=r"has 24 GPUs for 32 ranks; .* set --workers 16$"):
        nodes.select_nodes(load(TrainConfig, "skyreels_a1"), "GPU", 32)


def test_ray_refuses_a_batch_before_it_waits_for_room(monkeypatch, tmp_path):
    monkeypatch.setattr(ray_launch, "connect", lambda _: {"GPU": 24.0})
    monkeypatch.setattr(ray_launch, "_run_to_the_end", None)
    with pytest.raises(UserError, match=r"× 24 ranks; set it to 504 or 528, or use 16 ranks"):
        ray_launch.launch(Job(load(TrainConfig, "skyreels_a1"), (), tmp_path / "run"), None, None)
