"""Training and encoding on a T4. Torch and the driver are made to say that there is one; the CPU computes."""

import json
import re
from dataclasses import replace

import pytest

from faceloom.config import load
from faceloom.errors import UserError
from faceloom.host.machine import Gpu
from faceloom.training.config import EncodeConfig, TrainConfig
from faceloom.training.distributed.gpus import GpuSpec
from faceloom.training.encoding.plan import as_begun, prepare
from faceloom.training.job import Job
from faceloom.training.run_folder import read_record
from faceloom.training.runs.precision import choose_precision
from faceloom.training.trainer import train
from tests.training.datasets import write_base
from tests.training.tiny_runs import CONFIG, MOTION, dataset  # noqa: F401 - a fixture

# ruff: noqa: F811 - fixtures are arguments


@pytest.fixture
def t4(monkeypatch):
    monkeypatch.setattr("faceloom.training.trainer._read_gpu_spec", lambda _: GpuSpec("T4", 15 << 30, is_old=True))
    monkeypatch.setattr("faceloom.training.trainer.warn_if_large_for_cpu", lambda _: None)


def test_a_new_run_takes_float32_and_keeps_it_on_a_newer_gpu(t4, dataset, tmp_path, monkeypatch, caplog):
    settings = {key: value for key, value in CONFIG.items() if key != "dtype"} | {"stages": [MOTION | {"steps": 1}]}
    job = Job(TrainConfig.model_validate(settings), [dataset], tmp_path / "run")
    assert train(job)
    assert "computes in fp32" in caplog.text
    monkeypatch.setattr("faceloom.training.trainer._read_gpu_spec", lambda _: GpuSpec("A800", 80 << 30, is_old=False))
    assert train(replace(job, resume=True))
    stored = read_record(job.out)["config"]
    assert stored["dtype"] == stored["codec"]["dtype"] == "fp32"


def test_a_begun_run_keeps_bfloat16_and_a_run_from_its_checkpoint_keeps_the_codec(tmp_path):
    config = load(TrainConfig, "lora")
    (tmp_path / "run.json").write_text(json.dumps({"config": config.model_dump(mode="json"), "deciding": {}}))
    assert choose_precision(Job(config, (), tmp_path, resume=True), True).deciding == config.deciding
    new = choose_precision(Job(config, (), tmp_path / "new", start=tmp_path / "checkpoints/step-00000001"), True)
    assert (new.dtype, new.codec.dtype) == ("fp32", "bf16")


@pytest.mark.parametrize(
    ("settings", "told"),
    [([], "in fp32; stage lora then needs"), (["dtype=bf16"], f"takes {48 * 18279**2 * 4 / 2**30:.1f} GiB")],
    ids=["fp32", "bf16"],
)
def test_the_real_model_is_refused_before_it_is_loaded(t4, dataset, tmp_path, settings, told):
    with pytest.raises(UserError, match=told):
        train(Job(load(TrainConfig, "lora", settings), [dataset], tmp_path / "run"))
    assert not (tmp_path / "run/run.json").exists()


@pytest.mark.parametrize(("gpu", "dtype"), [("t4", "fp32"), ("RTX 2080 Ti", "fp32"), ("RTX 2000 Ada", "bf16")])
def test_the_plan_names_the_precision(run, tmp_path, gpu, dtype):
    settings = {key: value for key, value in CONFIG.items() if key != "dtype"} | {"stages": [MOTION]}
    (tmp_path / "tiny.yaml").write_text(json.dumps({"train": settings}))
    assert re.search(
        rf"precision\W+{dtype}", run("train", "--config", tmp_path / "tiny.yaml", "--plan", "--gpu", gpu)[1]
    )


def test_a_new_layer_takes_float32_and_keeps_it(tiny_vae, tmp_path, monkeypatch):
    monkeypatch.setattr("faceloom.host.machine.gpus", lambda: (Gpu("Tesla T4", 15360, 15000, "580.1"),))
    monkeypatch.setattr("faceloom.host.machine.read_capabilities", lambda: [75])
    write_base(tmp_path / "data", [(True,)])
    config = load(EncodeConfig, "skyreels_a1", [f"codec.vae_model={tiny_vae}", "run.gpus=1"])
    stored = prepare(config, tmp_path / "data").record.config
    assert stored["codec"]["dtype"] == as_begun(config, stored).codec.dtype == "fp32"
    assert as_begun(config, config.deciding).codec.dtype == "bf16"
