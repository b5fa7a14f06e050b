"""Validate a model on held-out samples, with losses that are comparable over a run, and with generated videos.

It also measures whether the model *uses* each input, as the factor by which the loss rises when that input is replaced.
Samples are addressed by their index in the held-out dataset.

The model takes landmarks either as latents (the argument ``landmarks``) or as drawings (``renders``), depending on the
training stage. The *guard's* ``sync_failures`` precedes each collective operation, so that all ranks give up together
if one has failed. In a sample's fields, ``__key__`` is its id, and ``n_valid`` in ``meta.json`` is the number of frames
before the padding.
"""

import logging
from collections.abc import Iterator, Mapping, Sequence
from contextlib import contextmanager
from pathlib import Path
from typing import Any

import numpy as np
import torch
import torch.distributed as dist
from torch import Tensor, nn

from faceloom.errors import UserError
from faceloom.shards.side_tables.derivative_kinds import VALIDATION_FOLDER
from faceloom.shards.side_tables.derivatives import DRIVEN_BY_SEPARATOR
from faceloom.storage.location import AnyPath, location
from faceloom.storage.whole_files import make_folder
from faceloom.training.batches.datasets import HeldOut
from faceloom.training.config import ValidationConfig
from faceloom.training.diffusion.conditioning import Inputs, model_inputs
from faceloom.training.diffusion.objective import velocity_loss
from faceloom.training.diffusion.sampling import DDIM, sample
from faceloom.training.diffusion.schedule import NoiseSchedule
from faceloom.training.distributed.parallel import World
from faceloom.training.ema import reshard
from faceloom.training.encoding.codec import Codec, load_codec
from faceloom.training.validation.altered_landmarks import LandmarkRedrawer, mask_face_and_mouth
from faceloom.training.validation.cadence import list_noisy_timesteps
from faceloom.training.validation.guard import ValidationGuard
from faceloom.training.validation.uses import INPUTS, compute_ablation_losses, summarise_ratios
from faceloom.training.validation.video import make_panels, write_panels

logger = logging.getLogger(__name__)

_PURE_NOISE_TIMESTEP = 999
_SWAPPED_INPUTS = {"landmarks": ("landmarks", "renders"), "face": ("face_tokens",)}
"""The inputs that are replaced by those of another sample. Maps each one's name in the results to the model's arguments
for it.
"""


class Validation:
    """Validates a model that may be sharded over the ranks. All ranks must call :meth:`losses` and :meth:`measure_all`
    together.

    The samples are divided among the ranks. FSDP requires all ranks to call the model equally often, so a rank that has
    no sample left repeats another sample and discards the result.

    Args:
        schedule_config: The contents of the model's ``scheduler_config.json``.
        dtype: The dtype of the model's inputs.
        out: The run's folder.
        guard: Lets all ranks skip a part of the validation that fails on one of them. Without it, errors propagate.
    """

    def __init__(
        self,
        config: ValidationConfig,
        held_out: HeldOut,
        schedule_config: Mapping[str, Any],
        world: World,
        dtype: torch.dtype,
        out: AnyPath,
        guard: ValidationGuard | None = None,
    ) -> None:
        self._config = config
        self._held_out = held_out
        self._schedule_config = schedule_config
        self._schedule = NoiseSchedule(schedule_config, world.device)
        self._world = world
        self._dtype = dtype
        self._out = location(out)
        self._frozen_landmarks: dict[str, tuple[Tensor, Tensor]] = {}
        """The latents of each sample's landmarks with a motionless head and with motionless lips, by sample id."""
        self._guard = guard or ValidationGuard(world, strict=True)
        self._reported_omissions: set[str] = set()

    def losses(self, model: nn.Module) -> dict[str, float]:
        """Return the training loss on held-out samples at fixed timesteps, without dropout.

        All ranks get the same result. The noise depends on the sample and the timestep. It is the same in every
        validation, and does not affect the noise of training. Each sample goes through the model alone, and the means
        are taken in float64 in the order of the samples, so the result does not depend on the number of ranks.

        Returns:
            The losses by name. ``held_out`` is the mean over samples and timesteps, and ``held_out/t0100`` and so on
            are means over samples at one timestep. ``held_out_other_landmarks`` and ``held_out_other_face`` are the
            overall mean when each sample gets the landmarks or the face of the next sample. These two are higher if the
            model uses that input, and are omitted if there is only one sample.
        """
        timesteps = self._config.timesteps
        num_samples = min(self._config.samples, len(self._held_out))
        swapped_names = tuple(_SWAPPED_INPUTS) if num_samples > 1 else ()

        # The last axis holds the loss with the sample's own inputs, and then the loss with each swapped input.
        loss_table = torch.zeros(
            num_samples, len(timesteps), 1 + len(swapped_names), dtype=torch.float64, device=self._world.device
        )
        with _evaluating(model):
            for sample_index, is_own_sample in self._iter_rank_samples(num_samples):
                next_sample_arguments = self._build_inputs((sample_index + 1) % num_samples, timesteps[0]).arguments
                for timestep_index, timestep in enumerate(timesteps):
                    inputs = self._build_inputs(sample_index, timestep)
                    variants = [
                        inputs.arguments,
                        *(_swap_input(inputs.arguments, next_sample_arguments, name) for name in swapped_names),
                    ]
                    for variant_index, arguments in enumerate(variants):
                        loss = velocity_loss(model(**arguments), inputs.target, inputs.weight)
                        if is_own_sample:
                            loss_table[sample_index, timestep_index, variant_index] = loss[0]

        self._guard.sync_failures()
        # Each entry comes from one rank and is 0 on all others, so the sum is exact.
        dist.all_reduce(loss_table)
        means = loss_table.cpu().mean(dim=(0, 1)).tolist()
        timestep_means = loss_table[:, :, 0].mean(dim=0).tolist()
        return {
            "held_out": means[0],
            **{f"held_out/t{timestep:04d}": loss for timestep, loss in zip(timesteps, timestep_means, strict=True)},
            **{f"held_out_other_{name}": mean for name, mean in zip(swapped_names, means[1:], strict=True)},
        }

    def measure_all(
        self, model: nn.Module, step: int, uses_indices: Sequence[int], other_person_indices: Mapping[int, int]
    ) -> dict[str, float]:
        """Return the losses, the use of each input and the videos' scores, by name, and write the videos.

        The guard may skip a part that fails.

        Args:
            uses_indices: The indices of the samples on which the use of each input is measured.
            other_person_indices: Maps the index of a sample to the index of a sample that shows another person.
        """
        parts = {
            "the held-out losses": lambda: self.losses(model),
            "the uses_* ratios": lambda: self._measure_uses(model, uses_indices, other_person_indices),
            "the validation videos": lambda: (
                self._score_videos(model, step, other_person_indices) if self._config.videos else {}
            ),
        }
        values: dict[str, float] = {}
        with self._guard.watch_model(model):
            for part, measure in parts.items():
                values |= self._guard.attempt(f"{part} of step {step}", measure) or {}
        return values

    def _measure_uses(
        self, model: nn.Module, clip_indices: Sequence[int], other_person_indices: Mapping[int, int]
    ) -> dict[str, float]:
        """Measure by what factor the loss rises without the head's motion, the lips' motion, or the right face.

        See :mod:`faceloom.training.validation.uses` for the ratios and their names.

        Args:
            other_person_indices: Maps the index of a sample to the index of a sample that shows another person.
        """
        num_samples = len(clip_indices)
        redrawer = LandmarkRedrawer(self._held_out)
        loss_sums = torch.zeros(num_samples, len(INPUTS), 2, dtype=torch.float64, device=self._world.device)
        with _evaluating(model):
            for row, is_own_sample in self._iter_rank_samples(num_samples):
                sample_index = clip_indices[row]
                fields = self._held_out.read_landmarks(sample_index)
                frozen_landmarks = self._get_frozen_landmarks(fields, redrawer)
                masks = mask_face_and_mouth(fields, self._held_out.recipe.data.shrink)

                # The timestep 0 is arbitrary, because face tokens do not depend on it.
                other_face = (
                    self._held_out.prepared([other_person_indices[sample_index]], 0).face_tokens
                    if sample_index in other_person_indices
                    else None
                )
                for timestep in list_noisy_timesteps(self._config):
                    losses = compute_ablation_losses(
                        model, self._build_inputs(sample_index, timestep), frozen_landmarks, other_face, masks
                    )
                    if is_own_sample:
                        loss_sums[row] += losses

        self._guard.sync_failures()
        dist.all_reduce(loss_sums)

        # The last axis holds the loss with the true input, and then the loss with its replacement.
        return summarise_ratios((loss_sums[..., 1] / loss_sums[..., 0]).cpu().numpy())

    def _get_frozen_landmarks(
        self, fields: Mapping[str, Any], redrawer: LandmarkRedrawer
    ) -> tuple[Tensor, Tensor] | None:
        """Return a sample's landmarks with a motionless head and with motionless lips, or None if they cannot be drawn."""
        frozen_landmarks = self._frozen_landmarks.get(fields["__key__"])
        with self._skip_on_error("uses_head and uses_lips"):
            frozen_landmarks = frozen_landmarks or redrawer.draw_frozen_landmarks(fields)
            # In this mode the results are latents. Those are worth keeping, because they are small and slow to compute.
            if self._held_out.recipe.landmarks == "cached":
                self._frozen_landmarks[fields["__key__"]] = frozen_landmarks
        return frozen_landmarks

    def _score_videos(self, model: nn.Module, step: int, other_person_indices: Mapping[int, int]) -> dict[str, float]:
        """Write the validation videos, and return their average scores. All ranks must call this together.

        Samples that are driven by their own landmarks give the scores ``self/…``. If ``other_person_indices`` maps sample
        0 to a sample of another person, that sample also drives sample 0's portrait, which gives ``cross/…``.
        """
        from faceloom.training.validation.scores import average_scores, score_video

        local_scores = []
        for path, driver_index, panels in self._generate_videos(model, step, other_person_indices.get(0)):
            with self._skip_on_error(f"the files in {path.parent}"):
                _write_video(path, panels)
            reference, _, true_frames, generated_frames = panels.values()
            num_valid_frames = self._held_out.read_landmarks(driver_index)["meta.json"]["n_valid"]

            # Skip the padding, and frame 0 if the layout puts the reference there.
            scored_frames = slice(int(self._held_out.recipe.data.layout == "ref1+48"), num_valid_frames)
            with self._skip_on_error("the scores of the videos"):
                scores = score_video(generated_frames[scored_frames], true_frames[scored_frames], reference[0])

                # The third panel is captioned `truth` if a sample drives itself, and `driver` otherwise.
                local_scores.append(
                    {f"{'self' if 'truth' in panels else 'cross'}/{name}": scores[name] for name in scores}
                )

        scores_by_rank: list[Any] = [None] * self._world.world
        self._guard.sync_failures()
        dist.all_gather_object(scores_by_rank, local_scores)
        return average_scores([video_scores for rank_scores in scores_by_rank for video_scores in rank_scores])

    def _generate_videos(
        self, model: nn.Module, step: int, other_person_index: int | None
    ) -> Iterator[tuple[Path, int, dict[str, np.ndarray]]]:
        """Generate this rank's videos from noise, without writing them.

        A video shows side by side the reference image, the landmarks as the model sees them (decoded latents, or the
        drawings that its guider encodes), the true video and the generated one. The noise is the same every time. On a
        GPU, the VAE decodes in tiles.

        Args:
            other_person_index: If not None, the index of a sample that drives sample 0's portrait in one more video.

        Yields:
            The path for the video, the index of the driving sample, and the frames of the video's four panels by
            caption.
        """
        # Each pair is the sample that supplies the portrait, and the sample that supplies the motion.
        pairs = [(sample_index, sample_index) for sample_index in range(min(self._config.videos, len(self._held_out)))]
        pairs += [] if other_person_index is None else [(0, other_person_index)]
        folder = self._out / VALIDATION_FOLDER / f"step-{step:08d}"
        codec = None
        with _evaluating(model):
            for pair_index, is_own_sample in self._iter_rank_samples(len(pairs)):
                sample_index, driver_index = pairs[pair_index]
                prepared = self._held_out.prepared([sample_index], _PURE_NOISE_TIMESTEP).to(self._world.device)
                arguments = model_inputs(prepared, self._schedule, None, self._dtype).arguments
                landmarks = next(arguments[name] for name in _SWAPPED_INPUTS["landmarks"] if name in arguments)

                # The file is named after the ids of its samples, so that it can be deleted when one of them is removed
                # from the dataset. The name stays None, and the video is dropped, if another person's motion cannot be
                # drawn.
                name = prepared.clip_ids[0] if driver_index == sample_index else None
                if driver_index != sample_index:
                    with self._skip_on_error("the video driven by another person"):
                        portrait, motion = map(self._held_out.read_landmarks, (sample_index, driver_index))
                        landmarks = LandmarkRedrawer(self._held_out).retarget(portrait, motion).to(landmarks)
                        name = portrait["__key__"] + DRIVEN_BY_SEPARATOR + motion["__key__"]

                # Sample even if the result will be discarded, because all ranks must call the model equally often.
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
                if is_own_sample and name:
                    codec = codec or self._load_codec()
                    panels = make_panels(
                        codec, self._held_out, sample_index, driver_index, landmarks, latents, prepared.scale
                    )
                    yield folder / f"{name}.mp4", driver_index, panels

    @contextmanager
    def _skip_on_error(self, description: str) -> Iterator[None]:
        """Suppress a :class:`UserError` or ``OSError``, because a file that only validation needs must not end a run.

        A warning names what was skipped, once for each description.
        """
        try:
            yield
        except (UserError, OSError) as error:
            if description not in self._reported_omissions:
                self._reported_omissions.add(description)
                logger.warning("validation skips %s: %s", description, error)

    def _load_codec(self) -> Codec:
        """Load the codec that decodes the generated latents."""
        config = self._held_out.recipe.codec
        # Decode in tiles, because whole frames would need more GPU memory than a training step.
        if self._world.device.type == "cuda":
            config = config.model_copy(update={"tiling": True})
        return load_codec(config)

    def _iter_rank_samples(self, num_samples: int) -> Iterator[tuple[int, bool]]:
        """Yield the index of each sample that this rank processes, and whether it is the rank's own.

        Every rank gets equally many. A sample that is not its own is only a filler, whose result must be discarded.
        """
        for first_index in range(0, num_samples, self._world.world):
            sample_index = first_index + self._world.rank
            yield sample_index % num_samples, sample_index < num_samples

    def _build_inputs(self, sample_index: int, timestep: int) -> Inputs:
        """Return the model's inputs and the target for one held-out sample at one timestep."""
        prepared = self._held_out.prepared([sample_index], timestep).to(self._world.device)
        return model_inputs(prepared, self._schedule, None, self._dtype)


@contextmanager
def _evaluating(model: nn.Module) -> Iterator[None]:
    """Put the model into evaluation mode without gradients. Afterwards, restore its mode and reshard its parameters."""
    was_training = model.training
    model.eval()
    try:
        with torch.no_grad():
            yield
    finally:
        model.train(was_training)
        reshard(model)


def _write_video(path: Path, panels: dict[str, np.ndarray]) -> Path:
    """Write the panels side by side as a video, creating its folder if necessary, and return its path."""
    make_folder(path.parent)
    write_panels(path, panels)
    return path


def _swap_input(
    arguments: Mapping[str, Tensor], other_arguments: Mapping[str, Tensor], input_name: str
) -> dict[str, Tensor]:
    """Return a copy of the model's arguments in which one input, ``landmarks`` or ``face``, comes from another sample."""
    return {**arguments, **{key: other_arguments[key] for key in _SWAPPED_INPUTS[input_name] if key in arguments}}
