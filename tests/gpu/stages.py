"""A stage of training on fake GPUs."""

from contextlib import contextmanager
from dataclasses import dataclass
from types import SimpleNamespace
from unittest import mock

import numpy as np
import torch

from faceloom.config import load
from faceloom.training.config import TrainConfig
from faceloom.training.diffusion.schedule import NoiseSchedule
from faceloom.training.encoding.decoding import whole_frames
from faceloom.training.estimates.activations import choose_activations
from faceloom.training.estimates.plan import plan
from faceloom.training.lora.layers import add_adapter
from faceloom.training.networks.cogvideox_5b import SCHEDULER
from faceloom.training.networks.model import build_model
from faceloom.training.stage import Stage
from faceloom.training.validation import video as validation_video
from faceloom.training.validation.validator import Validation
from tests.gpu.fake_cuda import CUDA, GIB, fake_tensors, loaded
from tests.gpu.fake_cuda.ranks import fake_ranks
from tests.gpu.real_size import BLOCKS, GRID, batch, with_blocks, with_vae
from tests.training.validation.videos import write_videos


@dataclass(frozen=True)
class Trial:
    """Pass :meth:`step` or :meth:`validate` to ``on_fake_gpu``."""

    stage: str
    overrides: tuple[str, ...] = ()
    config: str = "skyreels_a1"
    blocks: int = 2
    ranks: int = 32
    micro_batches: int = 2
    """From the second on, gradients and activations are in memory together."""
    free_gib: float | None = None
    """What the driver reports. None: the stage does not choose by it, and recomputes every block unless overridden."""

    @property
    def settings(self):
        """Those of a run that has only this stage."""
        fixed = [] if self.free_gib else ["parallel.activation_checkpointing=true"]
        size = f"batch.size={self.ranks * self.micro_batches}"
        whole = load(TrainConfig, self.config, [size, *fixed, *self.overrides])
        return whole.model_copy(update={"stages": tuple(each for each in whole.stages if each.name == self.stage)})

    @property
    def _free(self):
        return int((self.free_gib or 0) * GIB)

    def plan(self):
        with with_blocks(self.blocks):
            return plan(self.settings, self.ranks, memory=self._free).stages[0]

    def step(self):
        """The counts of one optimizer step."""
        with self._begun() as (stage, _, watch):
            stage.step(iter(lambda: batch(stage.config.landmarks), None), 0)
            return watch.take()

    def validate(self, out):
        """The counts of a held-out loss and a video."""
        config = self.settings.validation.model_copy(update={"timesteps": (500,), "video_steps": 1})
        decode = whole_frames if self.blocks == BLOCKS else _first_frames
        no_video = mock.patch.multiple(validation_video, encode_video=lambda *_, **__: b"", whole_frames=decode)
        with with_blocks(self.blocks), with_vae(), no_video, self._begun() as (stage, world, watch):
            validation = Validation(config, _OneClip(self.settings), SCHEDULER, world, stage.dtype, out)
            validation.losses(stage.model)
            assert write_videos(validation, stage.model, 0)
            return watch.take()

    @contextmanager
    def _begun(self):
        settings = self.settings
        guider = settings.stages[0].landmarks == "rendered"
        with with_blocks(self.blocks):
            model = build_model(settings.model, settings.codec, GRID, guider=guider, device="meta")
        model = add_adapter(model, settings.lora, settings.model.seed)
        with fake_ranks(self.ranks) as world:
            driver = mock.patch.object(torch.cuda, "mem_get_info", return_value=(self._free, 2 * self._free))
            with with_blocks(self.blocks), driver:
                choice = choose_activations(settings, 0, world)
            kept = choice and choice.planned.kept
            with fake_tensors() as watch:
                stage = Stage(settings, 0, loaded(model), NoiseSchedule(SCHEDULER, CUDA), None, world, kept)
                stage.state()  # creates the optimizer's state, which every step but the first finds
                watch.take()
                yield stage, world, watch


def _first_frames(decode, latents, scale):
    """Decodes only the first of six groups of frames, to save time."""
    return np.resize(whole_frames(decode, latents[:, :3], scale), (49, 480, 720, 3))


class _OneClip:
    """In place of ``HeldOut``."""

    def __init__(self, settings):
        self.recipe = SimpleNamespace(codec=settings.codec, landmarks=settings.stages[0].landmarks)

    def __len__(self):
        return 1

    def prepared(self, _numbers, _timestep):
        return batch(self.recipe.landmarks)

    def frames(self, _number):
        return np.zeros((49, 480, 720, 3), np.uint8)

    def reference(self, number):
        return self.frames(number)[0]
