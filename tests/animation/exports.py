"""Tiny exports on disk, such as ``faceloom export`` writes of a run."""

import json
from pathlib import Path

import torch

from faceloom.training import export as exporting
from faceloom.training.config import TrainConfig
from faceloom.training.networks.model import PortraitModel, build_model
from faceloom.training.run_folder import EXPORT_RECORD
from tests.training.tiny import GRID


def save_export(folder: Path, *, sees_face: bool = False) -> Path:
    """Write a model of one layer and random weights for thumbnails, cells of 120 px in 480×720, and return ``folder``.

    A new face projector outputs zeros, so guidance has an effect only with ``sees_face``.
    """
    tree = {
        "model": {
            "init": "scratch",
            "scratch": {"num_layers": 1, "num_attention_heads": 2, "attention_head_dim": 16, "face_tokens": 9},
        },
        "codec": {"codec": "pixels"},
        "data": {"shrink": 15, "face_tokens": "patches"},
        "stages": [{"name": "motion", "steps": 1, "lr": 1e-5, "trainable": [".*"]}],
    }
    config = TrainConfig.model_validate(tree)
    with torch.random.fork_rng():
        torch.manual_seed(0)
        model = build_model(config.model, config.codec, GRID, guider=True)
        if sees_face:
            for parameter in model.face.parameters():
                torch.nn.init.normal_(parameter, std=0.1)
    return _write(folder, "diffusers", model, config, "relative")


def save_release_again(folder: Path, release: Path, layout: exporting.Layout) -> Path:
    """Write the weights of the folder ``release`` as an export of a run that began with them, and return ``folder``."""
    tree = {
        "model": {"init": str(release)},
        "codec": {"codec": "vae", "vae_model": str(release)},
        "data": {"layout": "ref1+48"},
        "stages": [{"name": "motion", "steps": 1, "lr": 1e-5, "trainable": [".*"]}],
    }
    config = TrainConfig.model_validate(tree)
    return _write(folder, layout, build_model(config.model, config.codec, GRID, guider=True), config, "self")


def _write(folder: Path, layout: exporting.Layout, model: PortraitModel, config: TrainConfig, mode: str) -> Path:
    folder.mkdir()
    exporting._write_export(folder, layout, model, config)
    drawings = {"backend": "mediapipe", "mode": mode, "style": "a1_3d"}
    record = {"drawings": drawings, "fps": 12, "config": config.model_dump(mode="json")}
    (folder / EXPORT_RECORD).write_text(json.dumps(record))
    return folder
