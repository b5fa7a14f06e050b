"""Whether the loss weight ``landmarks`` gives a better mouth than the paper's, on the demo's tiny model.

For each seed and variant, it trains the first stage of ``--config demo``. Both variants of a seed have the same initial
weights, samples and noise. The moving average then generates each held-out clip from noise, in five DDIM steps.

Errors are mean absolute differences in levels of 255. The truth is the clip as the codec keeps it on the model's grid, so a
perfect model scores 0. The mouth is the box around each frame's lips, and the rest is the picture without mouth and bars.
Padding does not count. The reference, held still, is the baseline.

    faceloom build FOOTAGE --out talks --set face.encoder=patches
    faceloom encode talks --config demo
    faceloom shards repack talks --out training --shuffle 0 --hold-out-people 0.3
    python -m bench.mouth_error training training-held-out --out runs --set stages.base.steps=1500

The last command takes 19 CPU minutes.
"""

import argparse
import sys
from collections.abc import Callable
from contextlib import redirect_stdout
from functools import partial
from pathlib import Path

import numpy as np
import torch
from torch import Tensor

from faceloom.config import load
from faceloom.curation.samples import kept_sample
from faceloom.errors import UserError
from faceloom.training.batches.datasets import HeldOut
from faceloom.training.batches.prepared import PreparedBatch, Recipe
from faceloom.training.checkpoint_files import latest_checkpoint
from faceloom.training.config import TrainConfig
from faceloom.training.diffusion.conditioning import model_inputs
from faceloom.training.diffusion.sampling import DDIM, sample
from faceloom.training.diffusion.schedule import NoiseSchedule
from faceloom.training.encoding.pixels import PixelsCodec
from faceloom.training.export import trained_weights
from faceloom.training.job import Job
from faceloom.training.networks.model import PortraitModel, build_model, load_schedule_config
from faceloom.training.run_folder import CHECKPOINTS
from faceloom.training.trainer import train
from faceloom.training.validation.altered_landmarks import mask_boxes


def compare(data: Path, held_out: Path, out: Path, seeds: int, overrides: list[str]) -> None:
    """Print a row per seed and variant. Runs in ``out`` are resumed."""
    print("| variant | seed | mouth | rest |\n|---|---|---|---|")
    print(f"| still reference | | {_score(held_out, load(TrainConfig, 'demo', overrides), _hold_still)} |")
    for seed in range(seeds):
        for variant in ("norm", "landmarks"):
            config = load(
                TrainConfig, "demo", [*overrides, f"seed={seed}", f"model.seed={seed}", f"weight.variant={variant}"]
            )
            model = _fit(config, data, out / f"{variant}-{seed}")
            print(
                f"| `{variant}` | {seed} | {_score(held_out, config, partial(_generate, model, config))} |", flush=True
            )


def _fit(config: TrainConfig, data: Path, run: Path) -> PortraitModel:
    with redirect_stdout(sys.stderr):
        if not train(Job(config.model_copy(update={"stages": config.stages[:1]}), [data], run, resume=True)):
            sys.exit("stopped; the same command resumes")
    checkpoint = latest_checkpoint(run / CHECKPOINTS)
    assert checkpoint is not None
    model = build_model(config.model, config.codec, config.data.grid, guider=False)
    model.load_state_dict(trained_weights(checkpoint, ema=True), strict=False)
    return model.eval()


@torch.no_grad()
def _generate(model: PortraitModel, config: TrainConfig, clip: PreparedBatch) -> np.ndarray:
    schedule = load_schedule_config(config.model)
    given = model_inputs(clip, NoiseSchedule(schedule, torch.device("cpu")), None, torch.float32).arguments
    latents = sample(
        model,
        {**schedule, "_class_name": DDIM},
        reference=given["reference"],
        landmarks=given["landmarks"],
        face_tokens=torch.zeros_like(given["face_tokens"]),  # the first stage sees no face
        noise=clip.draws.noise,
        steps=5,
        guidance=1.0,
    )
    return _decode(latents.transpose(1, 2) / clip.scale)


def _hold_still(clip: PreparedBatch) -> np.ndarray:
    assert clip.reference is not None
    return _decode(clip.reference)


def _decode(latents: Tensor) -> np.ndarray:
    """[1, 16, F, h, w] → frames float32 [4F−3, 8h, 8w, 3]."""
    return PixelsCodec().decode(latents[0].float().numpy()).astype(np.float32)


def _score(root: Path, config: TrainConfig, make: Callable[[PreparedBatch], np.ndarray]) -> str:
    """The errors at the mouth and in the rest, as cells of the table. Each clip counts the same."""
    held_out = HeldOut(root, Recipe(config.data, config.codec, config.reference, config.weight, seed=config.seed))
    errors = []
    for number in range(len(held_out)):
        clip = held_out.prepared([number], 999)
        error = np.abs(make(clip) - _decode(clip.video)).mean(axis=-1)
        errors.append([error[region].mean() for region in _mask_regions(root, clip.clip_ids[0], config.data.shrink)])
    return " | ".join(f"{error:.2f}" for error in np.mean(errors, axis=0))


def _mask_regions(root: Path, clip_id: str, shrink: int) -> tuple[np.ndarray, np.ndarray]:
    """The mouth and the rest, bool [49, 480 / shrink, 720 / shrink]."""
    fields = kept_sample(root, clip_id)
    frames, (left, right) = fields["meta.json"]["n_valid"], fields["meta.json"]["valid_x0x1"]
    mouth = mask_boxes(fields, shrink)[1]
    picture = np.zeros_like(mouth)
    picture[:frames, :, left // shrink : right // shrink] = True
    return mouth, picture & ~mouth


if __name__ == "__main__":
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("data", type=Path, help="a dataset with flow, and with latents of --config demo")
    parser.add_argument("held_out", type=Path, help="the same of other people")
    parser.add_argument("--out", type=Path, required=True, help="folder for the runs")
    parser.add_argument("--seeds", type=int, default=3)
    parser.add_argument("--set", action="append", default=[], dest="overrides", help="a setting of faceloom train")
    try:
        compare(**vars(parser.parse_args()))
    except UserError as error:
        parser.error(str(error))
