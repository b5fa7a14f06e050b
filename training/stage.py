"""One stage of training: its model, its optimizer, and its steps."""

import logging
import math
import re
from collections.abc import Iterator, Sequence
from dataclasses import dataclass, replace

import torch
from torch import Tensor

from faceloom.errors import CheckFailed, UserError
from faceloom.training._guider_cache import GuiderCache
from faceloom.training.batches.prepared import Prepared
from faceloom.training.checkpoint import Checkpoint, Checkpoints
from faceloom.training.config import StageConfig, TrainConfig
from faceloom.training.diffusion.conditioning import model_inputs
from faceloom.training.diffusion.objective import velocity_loss
from faceloom.training.diffusion.schedule import NoiseSchedule
from faceloom.training.ema import Ema
from faceloom.training.networks.guider import PictureEncoder
from faceloom.training.networks.model import PortraitModel
from faceloom.training.optimizer import adamw, learning_rate, set_learning_rate
from faceloom.training.ranks._activations.selective import KeptActivations
from faceloom.training.ranks.parallel import World, accumulation, clip_grad_norm, parallelize
from faceloom.training.ranks.state import optimizer_state, parameter_name, trainable_state

logger = logging.getLogger(__name__)

_MOST_SKIPPED = 10
"""Consecutive steps without a finite gradient after which the run ends."""


@dataclass(frozen=True)
class StepResult:
    """The figures of one step. They are those of this rank, except for the gradient norm."""

    losses: list[float]
    """One per sample."""
    mean_weight: float
    """Mean loss weight over samples and cells."""
    above_1: float
    """Share of the cells whose loss weight exceeds 1."""
    grad_norm: float
    """Norm of the whole gradient, over all ranks, before clipping."""
    lr: float


class Stage:
    """The model of a stage on all ranks, and the optimizer of the parameters that the stage trains.

    ``model`` has its initial weights, which are the same on all ranks. ``number`` is the index of the stage in ``settings``.
    ``encoder`` is needed only if references come as pixels. Constructing a stage is a collective call.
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
        self._share = settings.batch.size // world.world
        names = [name for name, _ in model.named_parameters()]
        self.trained = frozenset(
            name for name in names if any(stage.trains(name) for stage in settings.stages[: number + 1])
        )
        """Names of the parameters that this stage or an earlier one trains. A checkpoint holds these parameters."""
        for name, parameter in model.named_parameters():
            parameter.requires_grad_(self.config.trains(name))
        self.dtype = {"fp32": torch.float32, "bf16": torch.bfloat16}[settings.dtype]
        self.model = parallelize(model, settings.parallel, self.config.strategy, world, self.dtype, self.trained, kept)
        self.model.train()
        self._parameters = [parameter for parameter in self.model.parameters() if parameter.requires_grad]
        self._optimizer = adamw(self._parameters, settings.optimizer)
        self.ema = self._new_ema()
        self._guider_cache: GuiderCache | None = None
        if model.guider is not None and not any(each.requires_grad for each in model.guider.parameters()):
            self._guider_cache = GuiderCache(model.landmark_latents, world.device)
            model.landmark_latents = self._guider_cache  # type: ignore[method-assign]

    def load(self, checkpoints: Checkpoints, checkpoint: Checkpoint) -> None:
        """Continue from ``checkpoint``, which belongs to this stage or to the end of an earlier one.

        If moving averages are kept, a stage starts from those of the stage before, because they are what was validated. It
        then starts a new average.
        """
        if self._guider_cache is not None:
            self._guider_cache.clear()
        if checkpoint.facts["stage"] == self.number:
            checkpoints.load(checkpoint, self.state())
            if self.ema is not None:
                self.ema.resume(checkpoint.facts["ema_updates"])
            return
        part = "model" if self.ema is None else "ema"
        checkpoints.load(checkpoint, {part: trainable_state(self.model, checkpoint.names(part) & self.trained)})
        self.ema = self._new_ema()

    @property
    def ema_updates(self) -> int:
        """Number of updates of the moving average, to be saved among the facts of a checkpoint."""
        return 0 if self.ema is None else self.ema.updates

    def state(self) -> dict[str, object]:
        """The tensors that a checkpoint saves (:mod:`faceloom.training.checkpoint`) and that :meth:`load` overwrites."""
        state: dict[str, object] = {
            "model": trainable_state(self.model, self.trained),
            "optimizer": optimizer_state(self.model, self._optimizer),
        }
        if self.ema is not None:
            state["ema"] = dict(self.ema.average)
        return state

    def step(self, batches: Iterator[Prepared], number: int) -> StepResult:
        """Take step ``number`` of the stage (counted from 0), on this rank's share of a global batch.

        The gradient is that of the mean over the global batch, no matter how ranks and micro-batches divide it. A step whose
        gradient is not finite changes nothing. Ten of them in a row raise :class:`CheckFailed`.

        Raises :class:`UserError` if the stage trains what its loss does not depend on.
        """
        micro_batches = self._share // self._settings.batch.micro
        losses: list[Tensor] = []
        weights: list[tuple[float, float]] = []
        suspects: list[tuple[str, ...]] = []
        for micro in range(micro_batches):
            prepared = self._move_to_device(next(batches))
            inputs, target, weight = model_inputs(prepared, self._schedule, self._encoder, self.dtype)
            with accumulation(self.model, last=micro == micro_batches - 1):
                of_samples = velocity_loss(self.model(**inputs), target, weight)
                # DDP and FSDP average the gradients over the ranks.
                torch.autograd.backward(of_samples.sum() / self._share)
            losses.append(of_samples.detach())
            weights.append((prepared.mean_weight, prepared.above_1))
            suspects.append(prepared.clip_ids)
        self._check_used()
        norm = clip_grad_norm(self._parameters, self._settings.optimizer.clip_grad_norm)
        rate = learning_rate(self.config, number)
        found = torch.cat(losses).tolist()
        grad_norm = float(norm)
        if math.isfinite(grad_norm):
            set_learning_rate(self._optimizer, rate)
            self._optimizer.step()
            self._skipped = 0
            if self.ema is not None:
                self.ema.update()
        else:
            self._record_skipped_step(number, found, [clip for clips in suspects for clip in clips])
        self._optimizer.zero_grad(set_to_none=True)
        mean_weight, above_1 = (sum(values) / micro_batches for values in zip(*weights, strict=True))
        return StepResult(found, mean_weight, above_1, grad_norm, rate)

    def _move_to_device(self, batch: Prepared) -> Prepared:
        """Move ``batch`` to the device. Drawings for a frozen guider stay on the host, where its cache compares them."""
        if self._guider_cache is None:
            return batch.to(self._world.device)
        return replace(replace(batch, renders=None).to(self._world.device), renders=batch.renders)

    def _check_used(self) -> None:
        """Raise :class:`UserError` if the loss does not depend on a parameter that DDP would wait for in the next step."""
        if self.config.strategy == "fsdp" or all(parameter.grad is not None for parameter in self._parameters):
            return
        unused = next(name for name, p in self.model.named_parameters() if p.requires_grad and p.grad is None)
        raise UserError(
            f"stage {self.config.name} trains {parameter_name(unused)}, but its loss does not depend on that; leave it out "
            "of trainable, or, for the guider, set landmarks: rendered"
        )

    def _record_skipped_step(self, number: int, losses: list[float], clips: list[str]) -> None:
        self._skipped += 1
        bad = [clip for clip, loss in zip(clips, losses, strict=True) if not math.isfinite(loss)]
        of = f"the loss of {', '.join(bad)}" if bad else "the gradient, though not the loss of any clip on this rank,"
        logger.warning("step %d of stage %s is skipped: %s is not finite", number, self.config.name, of)
        if self._skipped == _MOST_SKIPPED:
            raise CheckFailed(
                f"the gradient was not finite in {_MOST_SKIPPED} steps in a row (stage {self.config.name}, step {number}); "
                "lower the stage's lr, or check the clips that the warnings name"
            )

    def _new_ema(self) -> Ema | None:
        if not self._settings.ema.decay:
            return None
        return Ema(trainable_state(self.model, self.trained), self._settings.ema.decay)


def check_patterns(stage: StageConfig, names: Sequence[str]) -> None:
    """Raise :class:`UserError` if a pattern of ``stage.trainable`` matches none of the parameter ``names``."""
    for pattern in stage.trainable:
        if not any(re.match(pattern, name) for name in names):
            known = sorted({".".join(name.split(".")[:2]) for name in names})
            raise UserError(
                f"stage {stage.name}: trainable {pattern!r} matches no parameter; parameters begin with: {', '.join(known)}"
            )
