"""What would go wrong only on GPUs, as far as a CPU can show it."""

import gc
import weakref
from contextlib import suppress

import pytest
import torch

from faceloom.errors import UserError
from faceloom.host.gpu.device import torch_device
from faceloom.host.machine import Gpu
from faceloom.training.checkpoints.store import Checkpoints
from faceloom.training.stage import Stage
from faceloom.training.trainer import train
from tests.training.checkpoints.saved_state import SYNCHRONOUS, alone, loaded_value, tensors  # noqa: F401 - a fixture
from tests.training.datasets import add_latents, write_base
from tests.training.tiny_runs import JOINT, MOTION, dataset, job, metrics  # noqa: F401 - a fixture

# ruff: noqa: F811 - fixtures are arguments


@pytest.fixture
def old_driver(monkeypatch):
    monkeypatch.delenv("CUDA_VISIBLE_DEVICES", raising=False)
    monkeypatch.setattr(torch.cuda, "is_available", lambda: False)
    monkeypatch.setattr("faceloom.host.machine.gpus", lambda: (Gpu("A800", 81920, 81920, "535.1"),))
    monkeypatch.setattr("faceloom.host.installation._read_torch_cuda_version", lambda: "13.0")


def test_a_worker_that_reserved_a_gpu_does_not_fall_back_to_the_cpu(old_driver, monkeypatch):
    monkeypatch.setattr("ray.is_initialized", lambda: True)
    monkeypatch.setattr("ray.get_gpu_ids", lambda: [3])
    with pytest.raises(UserError, match=r"has reserved a GPU.* 535\.1, is too old"):
        torch_device("auto", "flow.device")
    assert torch_device("cpu", "flow.device").type == "cpu"


def test_the_real_model_is_not_trained_on_cpus_beside_a_gpu(old_driver, dataset, tmp_path, caplog):
    with pytest.raises(UserError, match=r"535\.1, is too old"):
        train(job(dataset, tmp_path / "run", model={}))
    assert "computing on the CPU" in caplog.text


def test_a_checkpoint_is_not_copied_by_the_loader_that_waits_for_the_first_gpu(alone, tmp_path, monkeypatch):
    checkpoints, used = Checkpoints(tmp_path, SYNCHRONOUS), []
    with monkeypatch.context() as patch, suppress(UserError):
        patch.setattr(torch.cuda, "is_available", lambda: True)
        patch.setattr("torch.distributed.checkpoint.filesystem._OverlappingCpuLoader", lambda *_, **__: used.append(1))
        checkpoints.save(1, tensors(3.0), {})
    assert not used
    assert loaded_value(checkpoints) == 3.0


@pytest.mark.parametrize("strategy", ["ddp", "fsdp"])
def test_the_model_of_a_stage_is_gone_when_the_next_one_steps(dataset, tmp_path, monkeypatch, strategy):
    models, alive, step = [], [], Stage.step

    def watched(stage, *arguments):
        alive.append(sum(model() is not None for model in models))
        models.append(weakref.ref(stage.model.transformer))
        return step(stage, *arguments)

    monkeypatch.setattr(Stage, "step", watched)
    stages = [stage | {"steps": 1, "strategy": strategy} for stage in (MOTION, JOINT)]
    gc.disable()  # else it is a matter of timing
    try:
        train(job(dataset, tmp_path / "run", dtype="bf16", stages=stages, batch={"size": 1}))
    finally:
        gc.enable()
    assert alive == [0, 0]


def test_a_rehearsal_steps_and_resumes_every_stage_each_time_and_leaves_the_run_free(
    dataset, tmp_path, monkeypatch, run
):
    loaded, load, out = [], Stage.load, tmp_path / "run"

    def watched(stage, checkpoints, checkpoint):
        loaded.append((stage.config.name, checkpoint.step))
        load(stage, checkpoints, checkpoint)

    monkeypatch.setattr(Stage, "load", watched)
    settings = tmp_path / "settings.yaml"
    settings.write_text(f"train: {job(dataset, out).config.model_dump_json()}")
    command = ("train", "--config", settings, "--data", dataset, "--out", out)
    assert "is the same dataset as --data" in run(*command, "--held-out", dataset, "--rehearse")[2]
    write_base(held_out := tmp_path / "held-out", [(True, True)], numbers=[10, 11])
    add_latents(held_out)
    for seed in (0, 1):
        code, told, error = run(*command, "--held-out", held_out, "--set", f"seed={seed}", "--rehearse")
        assert code == 0, error
        assert "the rehearsal passed" in told
    assert loaded == [("motion", 1), ("joint", 2), ("joint", 3)] * 2
    assert [line["stage"] for line in metrics(out / "rehearsal") if "loss" in line] == ["motion"] * 2 + ["joint"] * 2
    assert not list(out.rglob("step-*"))
    assert run(*command, "--set", "stages.motion.steps=1", "--set", "stages.joint.steps=1")[0] == 0
