"""The whole of ``faceloom train`` on a dataset of noise: FSDP2 on one rank, a checkpoint, and resuming from it."""

import contextlib
import io
import json
import shutil
import tempfile
from dataclasses import replace
from pathlib import Path

import torch

from bench.training.gpu_paths.finding import Finding, compare
from bench.training.gpu_paths.sizes import SIZES
from bench.training.train import write_dataset
from faceloom.training.config import TrainConfig
from faceloom.training.job import Job
from faceloom.training.run_folder import CHECKPOINTS, METRICS
from faceloom.training.trainer import train

STEPS = 4
_WORKSPACE_BYTES = 2**28
"""Libraries keep some memory for themselves. The model in full size takes several times as much."""


def attempt(found: Finding, device: str, _argument: str) -> None:
    """Train, delete the last checkpoint, and resume from the one before. The last loss must come out again."""
    size = SIZES[found.size]
    trained = [r"transformer\.transformer_blocks\.0\."]  # all would take 7 GB on the disk
    stage = {"name": "block", "steps": STEPS, "lr": 1e-4, "trainable": trained, "strategy": "fsdp"}
    settings = TrainConfig.model_validate(
        {
            "model": {"init": "scratch", "scratch": size.scratch},
            "codec": {"codec": "pixels"},
            "data": {"shrink": size.shrink, "face_tokens": "patches"},
            "stages": [stage],
            "batch": {"size": 2, "micro": 1},
            "checkpoint": {"every": STEPS // 2},
            "metrics": {"every": 1, "tensorboard": False},
        }
    )
    with tempfile.TemporaryDirectory() as folder, contextlib.redirect_stdout(io.StringIO()):
        out = Path(folder) / "run"
        job = Job(settings, (write_dataset(Path(folder) / "data"),), out)
        losses, before = [], torch.cuda.memory_allocated()
        for resume in (False, True):
            train(replace(job, resume=resume))
            reports = [json.loads(line) for line in (out / METRICS).read_text().splitlines()]
            losses.append(reports[-1]["loss"])
            if not resume:
                shutil.rmtree(max((out / CHECKPOINTS).glob("step-*")))
                found.first_s = reports[0]["speed/seconds_per_step"]
                found.seconds = reports[-1]["speed/seconds_per_step"]
                found.mfu = reports[-1].get("speed/mfu")
                if device == "cuda":
                    found.memory_gib = max(report["memory/peak_gib"] for report in reports)
        if device == "cuda" and (left := torch.cuda.memory_allocated() - before) > _WORKSPACE_BYTES:
            raise RuntimeError(f"{left / 2**30:.1f} GiB of the GPU are still taken after the last stage")
        compare(found, "uninterrupted run", *([loss] for loss in reversed(losses)))
