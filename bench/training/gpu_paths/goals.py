"""Each tuned path beside its baseline: in bfloat16, and in full size with all 42 transformer blocks."""

import tempfile
import time
from collections.abc import Callable
from functools import partial
from pathlib import Path
from typing import Any

import cv2
import numpy as np
import torch
from torchvision.models import optical_flow

from bench.training.gpu_paths import animate
from bench.training.gpu_paths.finding import Finding, measure, share_of_peak
from bench.training.gpu_paths.sizes import SIZES, Size, moving
from bench.training.gpu_paths.stages import batches, settings, step_anew
from bench.training.gpu_paths.vae import save_vae
from faceloom.animation.pipeline_loader import compile_pipeline
from faceloom.curation.flow.config import FlowConfig
from faceloom.curation.flow.estimator import FlowEstimator
from faceloom.curation.flow.foreground import CELL, compute_sample_flow, group_49_to_13
from faceloom.curation.planning.hardware import GPU_FLOW_SETTINGS
from faceloom.training.compilation import prepare_compiler
from faceloom.training.config import TrainConfig
from faceloom.training.diffusion.schedule import NoiseSchedule
from faceloom.training.distributed.parallel import World, finish, start
from faceloom.training.encoding.fused_vae import fuse_vae_blocks
from faceloom.training.encoding.latents import bfloat16_values
from faceloom.training.encoding.vae import VaeCodec, load_vae
from faceloom.training.estimates.activations import choose_activations, release_memory
from faceloom.training.estimates.flops import forward_flops
from faceloom.training.lora.layers import add_adapter
from faceloom.training.networks import cogvideox_5b
from faceloom.training.networks.guider import LandmarkGuider
from faceloom.training.networks.model import PortraitModel, build_model, load_schedule_config
from faceloom.training.stage import Stage

_ANIMATION_STEPS = 10


def attempt(found: Finding, device: str, name: str) -> None:
    """Time the path ``name`` and its baseline. On the CPU, the same code runs without the compiler, which takes minutes."""
    size = SIZES[found.size]
    with (
        tempfile.TemporaryDirectory() as folder,
        torch.compiler.set_stance("default" if device == "cuda" else "force_eager"),
    ):
        if not prepare_compiler(torch.device(device)):
            raise RuntimeError("torch.compile does not work on this machine")
        _PATHS[name](found, device, size, save_vae(Path(folder), size, device))


def _measure_baseline(found: Finding, device: str, call: Callable[[], object]) -> None:
    """Time ``call`` as :func:`measure` does, and write that down as the baseline."""
    baseline = Finding(found.path, found.size)
    measure(baseline, device, call)
    found.baseline_s = baseline.seconds
    found.baseline_host_s = baseline.host_s


def _time_encoding(found: Finding, device: str, size: Size, vae: str) -> None:
    """Compare with diffusers' ``vae.encode``, whose error against float32 the fused VAE must not exceed."""
    clip = moving(*size.pictures)
    plain, fused = (VaeCodec(vae, "bf16", device=device, compiles=compiles) for compiles in (False, True))
    _measure_baseline(found, device, lambda: plain.encode_video(clip))
    measure(found, device, lambda: fused.encode_video(clip))
    encoder = LandmarkGuider(load_vae(vae, "bf16").encoder, 1.0).to("meta")
    pixels = torch.empty(1, 3, *size.pictures, dtype=torch.bfloat16, device="meta")
    assert found.seconds
    found.mfu = share_of_peak(forward_flops(encoder, pixels), found.seconds, device)

    # The first group of frames is enough, and has been compiled already.
    exact, *rounded = (
        bfloat16_values(codec.encode_video(clip[:9])) for codec in (VaeCodec(vae, "fp32", device=device), plain, fused)
    )
    plain_error, found.difference = (float(np.std(latents - exact) / np.std(exact)) for latents in rounded)
    found.compared_with = f"float32 (RMS; diffusers: {plain_error:.1e})"


def _time_guider(found: Finding, device: str, size: Size, vae: str) -> None:
    """Compare the forward and backward pass with those of diffusers' encoder, recomputed in the same groups of frames."""
    guider = LandmarkGuider(load_vae(vae, "bf16").encoder, 1.0).to(device)
    pixels = torch.from_numpy(moving(*size.pictures)).to(device).permute(3, 0, 1, 2)[None] / 127.5 - 1

    def run() -> None:
        guider(pixels).float().square().mean().backward()

    _measure_baseline(found, device, run)
    fuse_vae_blocks(guider)
    measure(found, device, run)


def _time_step(config_name: str, found: Finding, device: str, size: Size, vae: str) -> None:
    """Compare a compiled step of a configuration's first stage with one of diffusers' gradient checkpointing."""
    plain = _make_settings(config_name, found, size, vae)
    parallel = plain.parallel.model_copy(update={"activation_checkpointing": "auto", "compile": True})
    tuned = plain.model_copy(update={"parallel": parallel})
    source = batches(plain, 0, size.grid)
    world = start(plain.parallel)
    try:
        _measure_baseline(found, device, partial(step_anew, _build_stage(plain, size, world), source, 0))
        release_memory(world.device)
        choice = choose_activations(tuned, 0, world)
        stage = _build_stage(tuned, size, world, kept=choice and choice.planned.kept)
        measure(found, device, partial(step_anew, stage, source, 0))
    finally:
        finish()
    if choice is not None and size.grid == tuned.data.grid:  # the plan is for whole pictures
        found.estimated_gib = choice.planned.memory_total / 2**30
        assert found.seconds
        found.mfu = share_of_peak(choice.planned.sample_flops, found.seconds, device)


def _time_flow(found: Finding, device: str, size: Size, folder: str) -> None:
    """Compare a build's flow with torchvision's RAFT at the same size, followed by NumPy."""
    clip = moving(*size.pictures)
    config = FlowConfig.model_validate(
        GPU_FLOW_SETTINGS | {"model": size.raft, "device": device, "threads": torch.get_num_threads()}
    )
    raft = {"raft-small": optical_flow.raft_small, "raft-large": optical_flow.raft_large}[size.raft]().eval()
    torch.save(raft.state_dict(), weights := Path(folder) / "raft.pth")
    estimator = FlowEstimator(config, weights)
    _measure_baseline(found, device, partial(_compute_flow_plainly, raft.to(device), clip, config, device))
    measure(found, device, lambda: compute_sample_flow(clip, (0, clip.shape[2]), len(clip), estimator))


@torch.inference_mode()
def _compute_flow_plainly(raft: torch.nn.Module, clip: np.ndarray, config: FlowConfig, device: str) -> object:
    """Return the pooled foreground flow and its 99.5th percentile, as a script would, without the camera's motion."""
    height, width = clip.shape[1:3]
    raft_size = [max(128, round(side * config.scale)) for side in (width, height)]
    small = np.stack([cv2.resize(frame, raft_size, interpolation=cv2.INTER_AREA) for frame in clip])
    images = torch.from_numpy(small).to(device).permute(0, 3, 1, 2) / 127.5 - 1
    foregrounds = []
    for before, after in zip(images[:-1].split(config.batch_pairs), images[1:].split(config.batch_pairs), strict=True):
        for flow in raft(before, after, config.iterations)[-1].permute(0, 2, 3, 1).cpu().numpy():
            magnitude = np.linalg.norm(cv2.resize(flow, (width, height)), axis=2) / config.scale
            foregrounds.append(np.where(magnitude > magnitude.mean(), magnitude, 0))
    stacked = np.stack(foregrounds)
    cells = stacked.reshape(-1, height // CELL, CELL, width // CELL, CELL).mean(axis=(2, 4))
    return group_49_to_13(cells), np.quantile(stacked, 0.995)


def _time_animation(found: Finding, device: str, size: Size, vae: str) -> None:
    """Compare one warm window with diffusers' transformer and VAE. Each is timed once, after a call with one step."""
    config = _make_settings("lora", found, size, vae)
    pipeline = animate.assemble(_build_random_model(config, size, torch.device(device)).eval(), config.model, size, vae)
    pipeline.to(device).set_progress_bar_config(disable=True)

    def time_window(steps: int) -> float:
        began = time.monotonic()
        animate.frames(pipeline, size.grid, steps)
        return time.monotonic() - began

    time_window(1)
    found.baseline_s = time_window(_ANIMATION_STEPS)
    compile_pipeline(pipeline)
    found.first_s = time_window(1)
    found.seconds = time_window(_ANIMATION_STEPS)


def _make_settings(config_name: str, found: Finding, size: Size, vae: str) -> TrainConfig:
    """Return a packaged configuration with random weights, which in full size have the real depth."""
    config = settings(config_name, size, vae)
    if found.size != "full":
        return config
    scratch = config.model.scratch.model_copy(update={"num_layers": cogvideox_5b.TRANSFORMER["num_layers"]})
    return config.model_copy(update={"model": config.model.model_copy(update={"scratch": scratch})})


def _build_stage(config: TrainConfig, size: Size, world: World, **options: Any) -> Stage:
    """Return the first stage of a configuration, with random weights."""
    model = add_adapter(_build_random_model(config, size, world.device), config.lora, config.model.seed)
    return Stage(
        config, 0, model, NoiseSchedule(load_schedule_config(config.model), world.device), None, world, **options
    )


def _build_random_model(config: TrainConfig, size: Size, device: torch.device) -> PortraitModel:
    """Return a model in bfloat16 whose weights are drawn on the device. On the host, that would take a minute."""
    has_guider = config.stages[0].landmarks == "rendered"
    model = build_model(config.model, config.codec, size.grid, guider=has_guider, device="meta")
    for name, tensor in model.bfloat16().to_empty(device=device).state_dict().items():
        tensor.normal_(mean=float(tensor.ndim == 1 and name.endswith("weight")), std=0.01)
    return model


_PATHS: dict[str, Callable[[Finding, str, Size, str], None]] = {
    "encode": _time_encoding,
    "guider": _time_guider,
    "motion": partial(_time_step, "skyreels_a1"),
    "lora": partial(_time_step, "lora"),
    "flow": _time_flow,
    "animate": _time_animation,
}
