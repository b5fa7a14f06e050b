"""What each stage of a run needs, computed before any weight is loaded: parameters, memory, operations and hours."""

import re
from collections.abc import Mapping
from dataclasses import dataclass, field
from typing import Any, Literal

import torch

from faceloom.building._forecast.gpus import find_gpu_kind
from faceloom.errors import UserError
from faceloom.shards.schema import FACE_DIM, FACE_TOKENS, FRAMES, HEIGHT, LATENT_HEIGHT, LATENT_WIDTH, WIDTH
from faceloom.training._dividing import check_rank_count
from faceloom.training._lora.layers import add_adapter
from faceloom.training._validating.cadence import count_forward_passes, list_validation_steps
from faceloom.training.config import StageConfig, TrainConfig
from faceloom.training.estimates.flops import _count_model_flops, peak_flops
from faceloom.training.estimates.memory import (
    Activations,
    _measure_forward_peak,
    encoder_activations,
    states,
    transformer_activations,
)
from faceloom.training.networks.guider import LandmarkGuider
from faceloom.training.networks.model import PortraitModel, build_model
from faceloom.training.ranks._activations.selective import KeptActivations

_GUIDER_FRAMES = 9
"""The largest number of drawings that the guider encodes at once."""


@dataclass(frozen=True)
class Machines:
    """The GPUs that a run is planned for."""

    gpus: int
    kind: str
    """GPU model, as torch or the vendor calls it, e.g. ``A800``."""
    utilisation: float
    """Share of the peak that the GPUs sustain, including recomputation, so it is no MFU. A guess, unused with ``mfu``."""
    peak: float | None
    """Operations per second of one GPU; None if unknown."""
    mfu: float | None = None
    """The ``speed/mfu`` that a run has reported: the share of the peak without recomputation."""
    memory: int = 0
    """Bytes that each GPU is assumed to have; 0 if unknown."""


@dataclass(frozen=True)
class StagePlan:
    """One stage. Bytes and seconds are estimates, the rest is exact."""

    name: str
    steps: int
    strategy: Literal["ddp", "fsdp"]
    parameters: int
    trained: int
    tokens: int
    """Tokens per sample in the transformer."""
    sample_flops: int
    """Forward and backward operations per sample, which is what MFU counts."""
    recomputed_flops: int
    """Operations per sample that activation checkpointing repeats."""
    step_flops: int
    """Operations per step on all GPUs, including recomputation."""
    step_s: float | None
    memory: Mapping[str, int]
    """Peak bytes on each GPU, by item."""
    memory_otherwise: int
    """Total bytes on each GPU if ``parallel.activation_checkpointing`` were off, or on if it is off."""
    mfu: float | None = None
    """The ``speed/mfu`` that a run reports if its steps take ``step_s``."""
    validation_flops: int = 0
    """Operations of the model in all validations of the stage, on all GPUs."""
    kept: KeptActivations = field(default_factory=KeptActivations)
    """The blocks that keep their activations instead of recomputing them."""

    @property
    def memory_total(self) -> int:
        """Bytes on each GPU, without CUDA itself and memory fragmentation."""
        return sum(self.memory.values())

    @property
    def hours(self) -> float | None:
        """Training time alone, without startup, validation and checkpoints."""
        return None if self.step_s is None else self.steps * self.step_s / 3600


@dataclass(frozen=True)
class TrainPlan:
    """The stages of a run, and the GPUs that they are planned for."""

    config: TrainConfig
    machines: Machines
    stages: tuple[StagePlan, ...]

    @property
    def days(self) -> float | None:
        """Training time of all stages."""
        hours = [stage.hours for stage in self.stages]
        return None if None in hours else sum(hour for hour in hours if hour is not None) / 24


def plan(
    config: TrainConfig,
    gpus: int = 1,
    kind: str = "A800",
    utilisation: float = 0.4,
    mfu: float | None = None,
    memory: int | None = None,
) -> TrainPlan:
    """What ``config`` needs on ``gpus`` GPUs of model ``kind``, computed with the model on torch's meta device.

    ``memory`` is in bytes per GPU, and by default that of ``kind``. If it is unknown or 0, ``auto`` keeps no activations.
    Times follow from ``mfu``, or else from ``utilisation``; see :class:`Machines`. Reads at most configuration files; those
    of CogVideoX-5B are built in. Raises :class:`UserError` if ``mfu`` is no share, if the global batch cannot be divided into
    micro-batches for all GPUs, or the GPUs into replicas, and whatever :func:`faceloom.training.networks.model.build_model`
    raises.
    """
    if mfu is not None and not 0 < mfu <= 1:
        raise UserError(f"--mfu must be above 0 and at most 1, not {mfu:g}; write 35 % as 0.35")
    check_rank_count(config, gpus)
    memory = _look_up_memory(kind) if memory is None else memory
    machines = Machines(gpus, kind, utilisation, peak_flops(kind, config.dtype), mfu, memory)
    before: set[str] = set()
    guided = False
    stages = []
    for stage in config.stages:
        guided |= stage.landmarks == "rendered"
        made, trained = _plan_stage(config, stage, machines, before, guided=guided)
        before |= trained
        stages.append(made)
    return TrainPlan(config, machines, tuple(stages))


def _look_up_memory(kind: str) -> int:
    """The bytes of the GPU ``kind``, or 0. Some models come in two sizes, and their names tell: ``A100-SXM4-40GB``."""
    if size := re.search(r"(\d+) ?Gi?B\b", kind, re.IGNORECASE):
        return int(size[1]) * 2**30
    known = find_gpu_kind(kind)
    return known.gib * 2**30 if known else 0


def _plan_stage(
    config: TrainConfig, stage: StageConfig, machines: Machines, before: set[str], *, guided: bool
) -> tuple[StagePlan, set[str]]:
    """The plan of a stage, and the names of the parameters that it trains. Earlier stages trained ``before``.

    ``guided``: whether this stage or an earlier one renders landmarks, so that the model includes a landmark guider.
    """
    grid = (LATENT_HEIGHT // config.data.shrink, LATENT_WIDTH // config.data.shrink)
    dtype = {"fp32": torch.float32, "bf16": torch.bfloat16}[config.dtype]
    model = build_model(config.model, config.codec, grid, guider=guided, device="meta")
    buffers = sum(buffer.nbytes for buffer in model.buffers())  # training does not cast them
    model = add_adapter(model, config.lora, config.model.seed).to(dtype)
    for name, parameter in model.named_parameters():
        parameter.requires_grad_(stage.trains(name))
    sizes = {name: parameter.numel() for name, parameter in model.named_parameters()}
    trained = {name for name, parameter in model.named_parameters() if parameter.requires_grad}

    layers = len(model.transformer.transformer_blocks)
    flops = _count_model_flops(model, config.data.shrink, stage.landmarks == "rendered")

    memory = _state_bytes(config, stage, machines, model, trained, before) | {"position embedding": buffers}
    caches, guiders = (
        _guider_activations(model, config.batch.micro, trained) if stage.landmarks == "rendered" else (0, 0)
    )
    activations = _activations(model, config.batch.micro, dtype)
    block = model.transformer.transformer_blocks[0]
    per_channel = config.batch.micro * flops.tokens * dtype.itemsize
    passing = _gradient_channels(block) * per_channel
    least = activations.checkpointed + passing
    most = activations.kept + passing
    costs = _BlockBytes(layers, block.attn1.inner_dim * per_channel, most - least)
    checkpointing = config.parallel.activation_checkpointing
    kept = KeptActivations.from_setting(checkpointing, layers)
    states_bytes = sum(memory.values())
    if checkpointing == "auto" and states_bytes + guiders <= machines.memory:
        kept = costs.choose_kept_activations(
            int(config.parallel.memory_share * machines.memory) - states_bytes - caches - least
        )
    chosen = least + costs.count_kept_bytes(kept)
    other = most if checkpointing else least

    recomputed = flops._count_recomputed(trained.__contains__, kept.attention / layers, kept.everything / layers)
    sample_flops = flops.training(trained.__contains__)
    mfu = machines.mfu or machines.utilisation * sample_flops / (sample_flops + recomputed)
    rate = machines.peak and machines.gpus * machines.peak * mfu
    # The backward pass reaches the guider only after it has finished the blocks.
    peak = {"activations": chosen + caches} if chosen + caches > guiders else {"activations of the guider": guiders}
    earlier = sum(each.steps for each in config.stages[: config.stages.index(stage)])
    validations = len(list_validation_steps(config.validation, stage, earlier))
    made = StagePlan(
        name=stage.name,
        steps=stage.steps,
        strategy=stage.strategy,
        parameters=sum(sizes.values()),
        trained=sum(sizes[name] for name in trained),
        tokens=flops.tokens,
        sample_flops=sample_flops,
        recomputed_flops=recomputed,
        step_flops=config.batch.size * (sample_flops + recomputed),
        step_s=config.batch.size * sample_flops / rate if rate else None,
        memory=memory | peak,
        memory_otherwise=states_bytes + max(other + caches, guiders),
        mfu=mfu if rate else None,
        validation_flops=validations
        * machines.gpus
        * count_forward_passes(config.validation, machines.gpus)
        * flops.forward,
        kept=kept,
    )
    return made, trained


@dataclass(frozen=True)
class _BlockBytes:
    """What keeping activations adds to the peak. One block is free: a block that is being recomputed holds as much."""

    blocks: int
    attention: int
    """The output of one block's attention."""
    everything: int
    """All activations of all blocks."""

    @property
    def _rest(self) -> float:
        """What one block keeps besides attention."""
        return max(1.0, self.everything / max(1, self.blocks - 1) - self.attention)

    def count_kept_bytes(self, kept: KeptActivations) -> int:
        return max(0, kept.attention - 1) * self.attention + round(max(0, kept.everything - 1) * self._rest)

    def choose_kept_activations(self, room: int) -> KeptActivations:
        """Keep as much as fits ``room`` bytes. Attention comes first: per byte, it saves ten times the operations."""
        if room < 0:
            return KeptActivations()
        attention = min(self.blocks - 1, room // self.attention)
        everything = min(attention, int((room - attention * self.attention) / self._rest))
        return KeptActivations(attention + 1, everything + 1)


def _state_bytes(
    config: TrainConfig,
    stage: StageConfig,
    machines: Machines,
    model: PortraitModel,
    trained: set[str],
    before: set[str],
) -> dict[str, int]:
    """Everything on a GPU except activations, by item."""
    shards = machines.gpus // config.parallel.replicas if stage.strategy == "fsdp" else None
    dtype = next(model.parameters()).dtype
    blocks = model.transformer.transformer_blocks
    memory = states(model, blocks, trained, before, dtype, shards, ema=config.ema.decay > 0)
    if shards is None and machines.gpus > 1:  # gradients move there only with the last micro-batch
        memory["buckets of DDP"] = memory["gradients"]
    if config.codec.codec == "vae" and (config.reference.noise or config.reference.frame != "stored"):
        guided = build_model(config.model, config.codec, model.latent_shape[2:], guider=True, device="meta").guider
        assert guided is not None
        itemsize = {"fp32": 4, "bf16": 2}[config.codec.dtype]
        memory["reference encoder"] = itemsize * sum(parameter.numel() for parameter in guided.parameters())
    return memory


def _activations(model: PortraitModel, batch: int, dtype: torch.dtype) -> Activations:
    latents = torch.empty(batch, *model.latent_shape, dtype=dtype, device="meta")
    timestep = torch.empty(batch, dtype=torch.int64, device="meta")
    tokens = torch.empty(batch, FACE_TOKENS, FACE_DIM, dtype=dtype, device="meta")
    return transformer_activations(
        model,
        model.transformer.transformer_blocks,
        lambda: model(latents, timestep, latents, tokens, landmarks=latents),
    )


def _gradient_channels(block: Any) -> int:
    """Channels per token that the backward pass adds at its peak: the gradients on both sides of the feed-forward GELU."""
    last = block.ff.net[2]
    # A trained layer has kept its input, and one gradient takes its place.
    return int(last.in_features) * (1 if any(each.requires_grad for each in last.parameters()) else 2)


def _guider_activations(model: PortraitModel, batch: int, trained: set[str]) -> tuple[int, int]:
    """What the guider keeps while the transformer runs, and its peak: if trained, when it recomputes a group of frames."""
    if not isinstance(model.guider, LandmarkGuider):
        return 0, 0
    if not any(name.startswith("guider.") for name in trained):
        renders = torch.empty(batch, FRAMES, HEIGHT, WIDTH, 3, dtype=torch.uint8, device="meta")
        return 0, _measure_forward_peak(lambda: model.landmark_latents(renders))
    encoder = model.guider.encoder
    group = _drawings(batch, _GUIDER_FRAMES, model.transformer.dtype)
    cache = _cache_bytes(encoder(group)[1])
    kept = (FRAMES // (_GUIDER_FRAMES - 1) - 1) * cache  # each group but the first starts from a cache
    # In a trace, the recomputed cache and the gradients on their way take about three more.
    return kept, kept + encoder_activations(encoder, group) + 3 * cache


def _cache_bytes(cache: torch.Tensor | Mapping[str, Any]) -> int:
    return cache.nbytes if isinstance(cache, torch.Tensor) else sum(map(_cache_bytes, cache.values()))


def _drawings(batch: int, frames: int, dtype: torch.dtype) -> torch.Tensor:
    return torch.empty(batch, 3, frames, HEIGHT, WIDTH, dtype=dtype, device="meta")
