"""Quality of a model on held-out clips: losses that can be compared over a run, and videos to look at."""

import logging
from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from pathlib import Path
from typing import Any

import numpy as np
import torch
import torch.distributed as dist
from torch import Tensor, nn

from faceloom.errors import UserError
from faceloom.shards._side_tables.derivatives import DRIVEN_BY_SEPARATOR
from faceloom.storage._whole_files import make_folder
from faceloom.storage.location import AnyPath, location
from faceloom.training._validating.cadence import list_noisy_timesteps
from faceloom.training._validating.guard import ValidationGuard
from faceloom.training._validating.redrawing import LandmarkRedrawer, mask_face_and_mouth
from faceloom.training._validating.uses import INPUTS, compute_ablation_losses, summarise_ratios
from faceloom.training.batches.datasets import HeldOut
from faceloom.training.config import ValidationConfig
from faceloom.training.diffusion.conditioning import Inputs, model_inputs
from faceloom.training.diffusion.objective import velocity_loss
from faceloom.training.diffusion.sampling import DDIM, sample
from faceloom.training.diffusion.schedule import NoiseSchedule
from faceloom.training.ema import reshard
from faceloom.training.encoding.codec import Codec, load_codec
from faceloom.training.ranks.parallel import World
from faceloom.training.validation_video import _make_panels, _write_panels

logger = logging.getLogger(__name__)

_NOTHING_BUT_NOISE = 999
_INPUTS = {"landmarks": ("landmarks", "renders"), "face": ("face_tokens",)}
"""Inputs that are replaced by those of another clip: their names in the results, and the model's arguments for them."""


class Validation:
    """Validates a model that may be spread over the ranks of ``world``. Every method is a collective call.

    ``schedule_config`` is the checkpoint's noise schedule, ``dtype`` the type of the model's input, and ``out`` the run's
    folder. Clips are divided among the ranks. FSDP requires that all ranks call the model equally often, so a rank that has
    no clip left repeats another clip and discards the result.
    """

    def __init__(
        self,
        config: ValidationConfig,
        held_out: HeldOut,
        schedule_config: Mapping[str, Any],
        world: World,
        dtype: torch.dtype,
        out: AnyPath,
        _guard: ValidationGuard | None = None,
    ) -> None:
        self._config = config
        self._held_out = held_out
        self._schedule_config = schedule_config
        self._schedule = NoiseSchedule(schedule_config, world.device)
        self._world = world
        self._dtype = dtype
        self._out = location(out)
        self._frozen: dict[str, tuple[Tensor, Tensor]] = {}
        self._guard = _guard or ValidationGuard(world, strict=True)
        self._told: set[str] = set()

    def losses(self, model: nn.Module) -> dict[str, float]:
        """The training loss on held-out clips at fixed timesteps, without dropout. The result is the same on all ranks.

        - ``held_out``: mean over clips and timesteps. ``held_out/t0100`` …: mean over clips at one timestep.
        - ``held_out_other_landmarks``, ``held_out_other_face``: like ``held_out``, but each clip gets the landmarks or the
          face of the next clip. This loss is higher if the model uses that input. Left out if there is only one clip.

        The noise depends on clip and timestep. It is the same every time, and does not affect the noise of training. Each
        clip goes through the model alone, and the means are taken in float64 in the order of the clips, so the result does
        not depend on the number of ranks.
        """
        timesteps = self._config.timesteps
        count = min(self._config.samples, len(self._held_out))
        others = tuple(_INPUTS) if count > 1 else ()
        found = torch.zeros(count, len(timesteps), 1 + len(others), dtype=torch.float64, device=self._world.device)
        with _evaluating(model):
            for number, own in self._iter_rank_clips(count):
                neighbour = self._build_inputs((number + 1) % count, timesteps[0]).arguments
                for column, timestep in enumerate(timesteps):
                    inputs = self._build_inputs(number, timestep)
                    given = [inputs.arguments, *(_exchanged(inputs.arguments, neighbour, name) for name in others)]
                    for kind, arguments in enumerate(given):
                        loss = velocity_loss(model(**arguments), inputs.target, inputs.weight)
                        if own:
                            found[number, column, kind] = loss[0]
        self._guard.sync_failures()
        # Each entry comes from one rank and is 0 on all others, so the sum is exact.
        dist.all_reduce(found)
        means = found.cpu().mean(dim=(0, 1)).tolist()
        of_timesteps = found[:, :, 0].mean(dim=0).tolist()
        return {
            "held_out": means[0],
            **{f"held_out/t{timestep:04d}": loss for timestep, loss in zip(timesteps, of_timesteps, strict=True)},
            **{f"held_out_other_{name}": mean for name, mean in zip(others, means[1:], strict=True)},
        }

    def videos(self, model: nn.Module, step: int) -> list[Path]:
        """Generate the first held-out clips from noise, and write ``validation/step-NNNNNNNN/CLIP.mp4`` for each.

        A video shows side by side the reference, the landmarks as the model sees them (decoded latents, or the drawings that
        its guider encodes), the true clip and the generated one. The noise is the same every time. Each rank writes the
        videos of its own clips, and returns their paths. On a GPU, the VAE decodes in tiles.
        """
        return [_write_video(path, panels) for path, _, panels in self._film(model, step, None)]

    def _measure_all(self, model: nn.Module, step: int, strangers: Mapping[int, int]) -> dict[str, float]:
        """Losses, uses and the scores of videos, without the parts that fail."""
        parts = {
            "the held-out losses": lambda: self.losses(model),
            "the check of the inputs' use": lambda: self._measure_uses(model, strangers),
            "the validation videos": lambda: self._score_videos(model, step, strangers) if self._config.videos else {},
        }
        values: dict[str, float] = {}
        with self._guard.watch_model(model):
            for part, measure in parts.items():
                values |= self._guard.attempt(f"{part} of step {step}", measure) or {}
        return values

    def _measure_uses(self, model: nn.Module, strangers: Mapping[int, int]) -> dict[str, float]:
        """The ratios of :mod:`faceloom.training._validating.uses`. ``strangers`` pairs clips with clips of other people."""
        count = min(self._config.samples, len(self._held_out))
        redrawer = LandmarkRedrawer(self._held_out)
        found = torch.zeros(count, len(INPUTS), 2, dtype=torch.float64, device=self._world.device)
        with _evaluating(model):
            for number, own in self._iter_rank_clips(count):
                fields = self._held_out._read_landmarks(number)
                frozen, masks = (
                    self._freeze(fields, redrawer),
                    mask_face_and_mouth(fields, self._held_out.recipe.data.shrink),
                )
                face = self._held_out.prepared([strangers[number]], 0).face_tokens if number in strangers else None
                for timestep in list_noisy_timesteps(self._config):
                    losses = compute_ablation_losses(model, self._build_inputs(number, timestep), frozen, face, masks)
                    if own:
                        found[number] += losses
        self._guard.sync_failures()
        dist.all_reduce(found)
        return summarise_ratios((found[..., 1] / found[..., 0]).cpu().numpy())

    def _freeze(self, fields: Mapping[str, Any], redrawer: LandmarkRedrawer) -> tuple[Tensor, Tensor] | None:
        frozen = self._frozen.get(fields["__key__"])
        with self._doing_without("uses_head and uses_lips"):
            frozen = frozen or redrawer.draw_frozen_landmarks(fields)
            if self._held_out.recipe.landmarks == "cached":  # latents are small, and slow to make
                self._frozen[fields["__key__"]] = frozen
        return frozen

    def _score_videos(self, model: nn.Module, step: int, strangers: Mapping[int, int]) -> dict[str, float]:
        """Write the :meth:`videos`, and one that a stranger drives. Returns their scores, as ``self/…`` and ``cross/…``."""
        from faceloom.training._validating.scores import average_scores, score_video

        mine = []
        for path, driver, panels in self._film(model, step, strangers.get(0)):
            with self._doing_without(f"the files in {path.parent}"):
                _write_video(path, panels)
            reference, _, true, made = panels.values()
            end = self._held_out._read_landmarks(driver)["meta.json"]["n_valid"]
            driven = slice(int(self._held_out.recipe.data.layout == "ref1+48"), end)
            with self._doing_without("the scores of the videos"):
                scores = score_video(made[driven], true[driven], reference[0])
                mine.append({f"{'self' if 'truth' in panels else 'cross'}/{name}": scores[name] for name in scores})
        ranks: list[Any] = [None] * self._world.world
        self._guard.sync_failures()
        dist.all_gather_object(ranks, mine)
        return average_scores([video for rank in ranks for video in rank])

    def _film(
        self, model: nn.Module, step: int, stranger: int | None
    ) -> Iterator[tuple[Path, int, dict[str, np.ndarray]]]:
        """Make this rank's videos, and yield their paths, driving clips and panels. A ``stranger`` also drives clip 0."""
        pairs = [(number, number) for number in range(min(self._config.videos, len(self._held_out)))]
        pairs += [] if stranger is None else [(0, stranger)]
        folder = self._out / "validation" / f"step-{step:08d}"
        codec = None
        with _evaluating(model):
            for turn, own in self._iter_rank_clips(len(pairs)):
                number, driver = pairs[turn]
                prepared = self._held_out.prepared([number], _NOTHING_BUT_NOISE).to(self._world.device)
                arguments = model_inputs(prepared, self._schedule, None, self._dtype).arguments
                landmarks = next(arguments[name] for name in _INPUTS["landmarks"] if name in arguments)
                name = prepared.clip_ids[0] if driver == number else None
                if driver != number:
                    with self._doing_without("the video that another person drives"):
                        portrait, motion = map(self._held_out._read_landmarks, (number, driver))
                        landmarks = LandmarkRedrawer(self._held_out).retarget(portrait, motion).to(landmarks)
                        name = portrait["__key__"] + DRIVEN_BY_SEPARATOR + motion["__key__"]
                latents = sample(
                    model,
                    {**self._schedule_config, "_class_name": DDIM},
                    reference=arguments["reference"],
                    landmarks=landmarks,
                    face_tokens=arguments["face_tokens"],
                    noise=prepared.draws.noise,
                    steps=self._config.video_steps,
                    guidance=self._config.guidance,
                )
                if own and name:
                    codec = codec or self._load_codec()
                    panels = _make_panels(codec, self._held_out, number, driver, landmarks, latents, prepared.scale)
                    yield folder / f"{name}.mp4", driver, panels

    @contextmanager
    def _doing_without(self, result: str) -> Iterator[None]:
        """A file that only validation needs must not end a run."""
        try:
            yield
        except (UserError, OSError) as error:
            if result not in self._told:
                self._told.add(result)
                logger.warning("validation leaves out %s: %s", result, error)

    def _load_codec(self) -> Codec:
        config = self._held_out.recipe.codec
        if self._world.device.type == "cuda":  # whole frames would need more memory than a training step
            config = config.model_copy(update={"tiling": True})
        return load_codec(config)

    def _iter_rank_clips(self, count: int) -> Iterator[tuple[int, bool]]:
        """Numbers of this rank's clips out of ``count``, equally many on each rank; False marks repeats, to be discarded."""
        for begin in range(0, count, self._world.world):
            number = begin + self._world.rank
            yield number % count, number < count

    def _build_inputs(self, number: int, timestep: int) -> Inputs:
        prepared = self._held_out.prepared([number], timestep).to(self._world.device)
        return model_inputs(prepared, self._schedule, None, self._dtype)


@contextmanager
def _evaluating(model: nn.Module) -> Iterator[None]:
    training = model.training
    model.eval()
    try:
        with torch.no_grad():
            yield
    finally:
        model.train(training)
        reshard(model)


def _write_video(path: Path, panels: dict[str, np.ndarray]) -> Path:
    make_folder(path.parent)
    _write_panels(path, panels)
    return path


def _exchanged(arguments: Mapping[str, Tensor], neighbour: Mapping[str, Tensor], name: str) -> dict[str, Tensor]:
    return {**arguments, **{key: neighbour[key] for key in _INPUTS[name] if key in arguments}}
