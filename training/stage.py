"""Train one stage of a run: set up its model and optimizer, and take its steps."""

import logging
import math
import re
from collections.abc import Iterable, Iterator, Sequence
from dataclasses import dataclass, replace

import torch
from torch import Tensor, nn

from faceloom.errors import CheckFailed, UserError
from faceloom.training.batches.prepared import PreparedBatch
from faceloom.training.checkpoint_files import Checkpoint
from faceloom.training.checkpoints.store import Checkpoints
from faceloom.training.config import OptimizerConfig, StageConfig, TrainConfig
from faceloom.training.cpu_models.muon import Muon
from faceloom.training.diffusion.conditioning import model_inputs
from faceloom.training.diffusion.objective import velocity_loss
from faceloom.training.diffusion.schedule import NoiseSchedule
from faceloom.training.distributed.parallel import World, accumulation, clip_grad_norm, parallelize
from faceloom.training.distributed.selective import KeptActivations
from faceloom.training.distributed.state import optimizer_state, parameter_name, trainable_state
from faceloom.training.ema import Ema
from faceloom.training.guider_cache import GuiderCache
from faceloom.training.networks.guider import PictureEncoder
from faceloom.training.networks.model import PortraitModel

logger = logging.getLogger(__name__)

_MAX_SKIPPED_STEPS = 10
"""The number of consecutive steps without a finite gradient after which the run ends."""


@dataclass(frozen=True)
class StepResult:
    """The statistics of one optimizer step. They cover only this rank's samples, except for the gradient norm."""

    losses: list[float]
    """The loss of each sample."""
    mean_weight: float
    """The mean loss weight over samples and latent cells."""
    above_1: float
    """The fraction of the latent cells whose loss weight exceeds 1."""
    grad_norm: float
    """The norm of the whole gradient, over all ranks, before clipping."""
    lr: float


class Stage:
    """The distributed model of one training stage, with the optimizer of the parameters that the stage trains.

    All ranks must construct it together.

    Args:
        number: The index of the stage in ``settings.stages``.
        model: The model with its initial weights, which must be the same on all ranks.
        encoder: Encodes reference images. It is needed only if batches hold them as pixels instead of latents.
        kept: Which activations to keep for the backward pass. With None, ``parallel.activation_checkpointing`` decides.
    """

    def __init__(
        self,
        settings: TrainConfig,
        number: int,
        model: PortraitModel,
        schedule: NoiseSchedule,
        encoder: PictureEncoder | None,
        world: World,
        kept: KeptActivations | None = None,
    ) -> None:
        self.config = settings.stages[number]
        self.number = number
        self._settings = settings
        self._schedule = schedule
        self._encoder = encoder
        self._world = world
        self._skipped = 0
        """The number of consecutive steps that were skipped because their gradient was not finite."""
        self._share = settings.batch.size // world.world
        """The number of samples that this rank processes in each optimizer step."""

        names = [name for name, _ in model.named_parameters()]
        self.trained = frozenset(
            name for name in names if any(stage.trains(name) for stage in settings.stages[: number + 1])
        )
        """The names of the parameters that this stage or an earlier one trains. A checkpoint holds these parameters."""
        for name, parameter in model.named_parameters():
            parameter.requires_grad_(self.config.trains(name))

        self.dtype = {"fp32": torch.float32, "bf16": torch.bfloat16}[settings.dtype]
        self.model = parallelize(model, settings.parallel, self.config.strategy, world, self.dtype, self.trained, kept)
        self.model.train()
        self._parameters = [parameter for parameter in self.model.parameters() if parameter.requires_grad]
        self._optimizer = adamw(self._parameters, settings.optimizer, fused=settings.parallel.compile)
        self.ema = self._create_ema()

        # A frozen guider always gives the same latents for the same drawings, so they can be cached.
        self._guider_cache: GuiderCache | None = None
        if model.guider is not None and not any(parameter.requires_grad for parameter in model.guider.parameters()):
            self._guider_cache = GuiderCache(model.landmark_latents, world.device)
            model.landmark_latents = self._guider_cache  # type: ignore[method-assign]

    def load(self, checkpoints: Checkpoints, checkpoint: Checkpoint) -> None:
        """Load a checkpoint of this stage, or the one that ended an earlier stage.

        From an earlier stage, only the weights are loaded. If the run keeps moving averages, those become the weights,
        because they are what was validated, and a new average starts.
        """
        if self._guider_cache is not None:
            self._guider_cache.clear()
        if checkpoint.facts["stage"] == self.number:
            checkpoints.load(checkpoint, self.state())
            if self.ema is not None:
                self.ema.resume(checkpoint.facts["ema_updates"])
            return

        # Load only what the checkpoint has. Parameters that this stage is the first to train keep their initial values.
        section = "model" if self.ema is None else "ema"
        checkpoints.load(checkpoint, {section: trainable_state(self.model, checkpoint.names(section) & self.trained)})
        self.ema = self._create_ema()

    @property
    def ema_updates(self) -> int:
        """The number of updates of the moving average, which a checkpoint must save in its metadata."""
        return 0 if self.ema is None else self.ema.updates

    def state(self) -> dict[str, object]:
        """Return the tensors that a checkpoint saves and :meth:`load` overwrites: weights, optimizer state and any
        averages.
        """
        state: dict[str, object] = {
            "model": trainable_state(self.model, self.trained),
            "optimizer": optimizer_state(self.model, self._optimizer),
        }
        if self.ema is not None:
            state["ema"] = dict(self.ema.average)
        return state

    def step(self, batches: Iterator[PreparedBatch], number: int) -> StepResult:
        """Take one optimizer step on this rank's part of a global batch.

        The gradient is that of the mean loss over the global batch, however ranks and micro-batches divide it. A step
        whose gradient is not finite changes nothing.

        Args:
            batches: This rank's micro-batches. The step consumes as many as it needs.
            number: The index of the step within the stage, counted from 0.

        Raises:
            CheckFailed: If the gradient is not finite in ten steps in a row.
            UserError: If a DDP stage trains a parameter on which its loss does not depend.
        """
        num_micro_batches = self._share // self._settings.batch.micro
        losses: list[Tensor] = []
        weight_stats: list[tuple[float, float]] = []
        batch_clip_ids: list[tuple[str, ...]] = []
        for micro_index in range(num_micro_batches):
            prepared = self._move_to_device(next(batches))

            # Add noise to the latents and apply dropout. The target is the true velocity, and the weight is that of
            # each cell in the loss.
            inputs, target, weight = model_inputs(prepared, self._schedule, self._encoder, self.dtype)

            # This context postpones the averaging of gradients between the ranks to the last micro-batch, as far as the
            # strategy allows.
            with accumulation(self.model, last=micro_index == num_micro_batches - 1):
                sample_losses = velocity_loss(self.model(**inputs), target, weight)
                # Divide by this rank's number of samples only, because DDP and FSDP average the gradients over the
                # ranks.
                torch.autograd.backward(sample_losses.sum() / self._share)
            losses.append(sample_losses.detach())
            weight_stats.append((prepared.mean_weight, prepared.above_1))
            batch_clip_ids.append(prepared.clip_ids)

        self._check_all_have_gradients()
        norm = clip_grad_norm(self._parameters, self._settings.optimizer.clip_grad_norm)
        lr = learning_rate(self.config, number)
        loss_values = torch.cat(losses).tolist()
        grad_norm = float(norm)
        if math.isfinite(grad_norm):
            set_learning_rate(self._optimizer, lr)
            self._optimizer.step()
            self._skipped = 0
            if self.ema is not None:
                self.ema.update()
        else:
            self._record_skipped_step(
                number, loss_values, [clip_id for clip_ids in batch_clip_ids for clip_id in clip_ids]
            )
        self._optimizer.zero_grad(set_to_none=True)

        mean_weight, above_1 = (sum(values) / num_micro_batches for values in zip(*weight_stats, strict=True))
        return StepResult(loss_values, mean_weight, above_1, grad_norm, lr)

    def _move_to_device(self, batch: PreparedBatch) -> PreparedBatch:
        """Move a batch to the device. Drawings for a frozen guider stay on the host, where its cache hashes them."""
        if self._guider_cache is None:
            return batch.to(self._world.device)
        return replace(replace(batch, renders=None).to(self._world.device), renders=batch.renders)

    def _check_all_have_gradients(self) -> None:
        """Raise :class:`UserError` if a trained parameter got no gradient, since DDP would wait for it in the next step."""
        if self.config.strategy == "fsdp" or all(parameter.grad is not None for parameter in self._parameters):
            return
        unused_name = next(
            name
            for name, parameter in self.model.named_parameters()
            if parameter.requires_grad and parameter.grad is None
        )
        raise UserError(
            f"stage {self.config.name} trains {parameter_name(unused_name)}, but its loss does not depend on that parameter; "
            "remove it from trainable, or, for the guider, set landmarks: rendered"
        )

    def _record_skipped_step(self, step_index: int, losses: list[float], clip_ids: list[str]) -> None:
        """Log a step whose gradient is not finite, and raise :class:`CheckFailed` after too many of them in a row."""
        self._skipped += 1
        bad_clip_ids = [clip_id for clip_id, loss in zip(clip_ids, losses, strict=True) if not math.isfinite(loss)]
        culprit = (
            f"the loss of {', '.join(bad_clip_ids)}"
            if bad_clip_ids
            else "the gradient, though not the loss of any sample on this rank,"
        )
        logger.warning("step %d of stage %s is skipped: %s is not finite", step_index, self.config.name, culprit)
        if self._skipped == _MAX_SKIPPED_STEPS:
            raise CheckFailed(
                f"the gradient was not finite in {_MAX_SKIPPED_STEPS} steps in a row "
                f"(stage {self.config.name}, step {step_index}); "
                "lower the stage's lr, or check the samples that the warnings name"
            )

    def _create_ema(self) -> Ema | None:
        """Start a moving average from the current values of the trained parameters, or return None if it is disabled."""
        if not self._settings.ema.decay:
            return None
        return Ema(trainable_state(self.model, self.trained), self._settings.ema.decay)


def check_patterns(stage: StageConfig, names: Sequence[str]) -> None:
    """Raise :class:`UserError` if a pattern of ``stage.trainable`` matches none of the parameter ``names``."""
    for pattern in stage.trainable:
        if not any(re.match(pattern, name) for name in names):
            known_prefixes = sorted({".".join(name.split(".")[:2]) for name in names})
            raise UserError(
                f"stage {stage.name}: trainable {pattern!r} matches no parameter; "
                f"parameter names start with: {', '.join(known_prefixes)}"
            )


def adamw(parameters: Iterable[nn.Parameter], config: OptimizerConfig, *, fused: bool = False) -> torch.optim.AdamW:
    """Create an AdamW optimizer, or its Muon subclass if ``config.muon`` is set.

    Set the learning rate before every step with :func:`set_learning_rate`.

    Args:
        fused: Whether AdamW updates in one kernel, which needs no temporary tensors and rounds differently.
    """
    if config.muon:
        return Muon(parameters, config)
    return torch.optim.AdamW(
        list(parameters),
        lr=0.0,
        betas=config.betas,
        eps=config.eps,
        weight_decay=config.weight_decay,
        foreach=not fused,
        fused=fused,
    )


def learning_rate(stage: StageConfig, step: int) -> float:
    """Return the learning rate for a step of the stage, counted from 0.

    It rises linearly to ``stage.lr`` during the warm-up, stays constant, and falls linearly in the last
    ``stage.decay_share`` of the steps.
    """
    warmup_factor = (step + 1) / (stage.warmup_steps + 1)
    decay_factor = (stage.steps - step) / max(1.0, stage.decay_share * stage.steps)
    return stage.lr * min(1.0, warmup_factor, decay_factor)


def set_learning_rate(optimizer: torch.optim.Optimizer, rate: float) -> None:
    """Set the learning rate of all parameters."""
    for group in optimizer.param_groups:
        group["lr"] = rate
