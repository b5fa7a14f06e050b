"""Run tiny training jobs on any number of ranks, and compare their results."""

import functools
import json
import os
import signal
import warnings
from collections.abc import Sequence
from pathlib import Path
from typing import Any

import pytest
import torch
from torch import Tensor
from torch.distributed.checkpoint.filesystem import FileSystemReader
from torch.distributed.checkpoint.state_dict_loader import load as dcp_load

from faceloom.training.checkpoint_files import latest_checkpoint
from faceloom.training.config import TrainConfig
from faceloom.training.job import Job
from faceloom.training.stage import Stage
from faceloom.training.trainer import train
from tests.training.datasets import add_latents, write_base
from tests.training.processes import run_ranks
from tests.waiting import reserved_port

CONFIG: dict[str, Any] = {
    "dtype": "fp32",
    "model": {
        "init": "scratch",
        "scratch": {
            "num_layers": 2,
            "num_attention_heads": 2,
            "attention_head_dim": 16,
            "time_embed_dim": 16,
            "text_embed_dim": 24,
            "face_tokens": 9,
        },
    },
    "codec": {"codec": "pixels"},
    "data": {"shrink": 15, "face_tokens": "patches", "prefetch_mib": 16},
    "batch": {"size": 4, "micro": 1},
    "checkpoint": {"every": 1000, "keep": 10},
    "metrics": {"every": 1, "tensorboard": False},
    "validation": {"every": 5, "videos": 0, "samples": 1, "timesteps": [500]},
    "ema": {"decay": 0.9},
    # Above the rounding of gradients that are zero but for it (of a bias of keys): Adam would make steps of them.
    "optimizer": {"eps": 1e-6},
}
MOTION = {"name": "motion", "steps": 5, "lr": 1e-3, "trainable": [r"transformer\.patch_embed\.proj\."]}
JOINT = {"name": "joint", "steps": 5, "lr": 1e-3, "trainable": [r"transformer\.transformer_blocks\.1\.", r"face\.2\."]}
STEPS = 10
BORDER = 5


@pytest.fixture(scope="module")
def dataset(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """Four samples in two blocks, encoded."""
    root = tmp_path_factory.mktemp("data") / "dataset"
    write_base(root, [(True, True), (True, True)])
    return add_latents(root)


def job(dataset: Path, out: Path, resume: bool = False, **changes: Any) -> Job:
    """Five steps of a stage by DDP and five of one by FSDP, unless ``changes`` of the configuration say otherwise."""
    settings = {**CONFIG, "stages": [MOTION, {**JOINT, "strategy": "fsdp"}], **changes}
    return Job(TrainConfig.model_validate(settings), (dataset,), out, held_out=dataset, resume=resume)


def trained(jobs: Sequence[Job], ports: Sequence[int], stops: Sequence[int | None]) -> list[bool]:
    """As one rank: the jobs in turn; rank 1 gets a SIGTERM in the step that leads to each of ``stops``."""
    take_step, completed = Stage.step, []
    for each, port, stop in zip(jobs, ports, stops, strict=True):
        os.environ["MASTER_PORT"] = str(port)
        if os.environ["RANK"] == "1" and stop is not None:
            Stage.step = functools.partialmethod(stopped_step, take_step, *divmod(stop - 1, BORDER))  # type: ignore
        completed.append(train(each))
        Stage.step = take_step  # type: ignore[method-assign]
    return completed


def stopped_step(stage: Stage, take_step: Any, number: int, at: int, batches: Any, step: int) -> Any:
    if (stage.number, step) == (number, at):
        os.kill(os.getpid(), signal.SIGTERM)
    return take_step(stage, batches, step)


def run(folder: Path, world: int, jobs: Sequence[Job], stops: Sequence[int | None] | None = None) -> list[bool]:
    """Whether each of ``jobs`` was taken to its end, on ``world`` ranks one after the other."""
    stops = stops or [None] * len(jobs)
    ports = [reserved_port() for _ in jobs]
    by_rank = run_ranks(folder, world, trained, jobs, ports, stops, timeout_s=400)
    assert by_rank == by_rank[:1] * world
    return list(by_rank[0])


def names(run: Path) -> set[str]:
    return {path.name for path in run.iterdir()}


def metrics(run: Path) -> list[dict[str, Any]]:
    """The lines of ``metrics.jsonl`` without speed, memory, and the scores of videos, which only some runs make."""
    lines = [json.loads(line) for line in (run / "metrics.jsonl").read_text().splitlines()]
    return [
        {k: v for k, v in line.items() if not k.startswith(("speed/", "memory/", "self/", "cross/"))} for line in lines
    ]


def numbers(run: Path) -> dict[str, list[float]]:
    """What was measured of each step, by what it is."""
    steps = [line for line in metrics(run) if "loss" in line]
    assert [line["step"] for line in steps] == list(range(1, STEPS + 1))
    found = {name: [line[name] for line in steps] for name in ("loss", "grad_norm", "lr", "weight/mean")}
    held_out = [line["held_out"] for line in metrics(run) if "held_out" in line]
    assert len(held_out) == 3
    return {**found, "held_out": held_out}


def tensors(run: Path, step: int = STEPS) -> dict[str, Tensor]:
    """All that the checkpoint of ``step`` holds: weights, averages, the optimizer's state."""
    reader = FileSystemReader(run / "checkpoints" / f"step-{step:08d}")
    stored = reader.read_metadata().state_dict_metadata
    found = {name: torch.empty(each.size, dtype=each.properties.dtype) for name, each in stored.items()}
    with warnings.catch_warnings():
        warnings.filterwarnings("ignore", "torch.distributed is disabled", UserWarning)  # as it should be
        dcp_load(found, storage_reader=reader, no_dist=True)
    return found


def assert_same_training(run: Path, reference: Path) -> None:
    """Equal within float error: what was measured, and what came out of both stages."""
    for name, values in numbers(reference).items():
        assert numbers(run)[name] == pytest.approx(values, rel=1e-6 if name == "loss" else 1e-5), name
    for step in (BORDER, STEPS):
        found, expected = tensors(run, step), tensors(reference, step)
        assert found.keys() == expected.keys()
        for name, value in expected.items():
            if name.startswith(("model.", "ema.")):
                torch.testing.assert_close(found[name], value, rtol=1e-5, atol=1e-5, msg=lambda m, n=name: f"{n}: {m}")


def assert_same_bits(run: Path, reference: Path) -> None:
    """Every bit of what was measured, of the weights, the averages and the optimizer, and where it stands in the data."""
    assert metrics(run) == metrics(reference)
    found, expected = (latest_checkpoint(each / "checkpoints") for each in (run, reference))
    assert found is not None
    assert expected is not None
    assert (found.step, found.facts) == (expected.step, expected.facts)
    mine, theirs = tensors(run), tensors(reference)
    assert mine.keys() == theirs.keys()
    assert [name for name in theirs if not torch.equal(mine[name], theirs[name])] == []
