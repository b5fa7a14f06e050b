"""The pipeline, in the style of diffusers: animates a portrait with landmarks that were drawn on it (SkyReels-A1 §3)."""

from collections.abc import Callable, Iterator, Sequence
from pathlib import Path
from typing import Any, Self

import numpy as np
import torch
from diffusers import AutoencoderKLCogVideoX, CogVideoXTransformer3DModel, DiffusionPipeline
from torch import Tensor
from torch.nn import functional

from faceloom.animation._parts import choose_dtype, load_image_encoder, load_model, load_picture_vae
from faceloom.animation.checkpoint import RELEASE, Found, TrainedOn, check_steps, find_checkpoint
from faceloom.animation.memory_plan import MemoryPlan
from faceloom.animation.seams import Ties
from faceloom.animation.windows import MOST_OVERLAP, Seams, Window, joined, window_drawings, windows
from faceloom.curation.face_tokens._face_tokens import PatchTokens, siglip_pixels
from faceloom.errors import UserError
from faceloom.host._cpu_time import LARGE_MODEL_PARAMETERS, warn_about_cpu_time
from faceloom.host._old_gpus import is_old_gpu
from faceloom.host.device import Device, repeatable_inference, torch_device
from faceloom.shards.schema import FACE_SIZE, LATENT_FRAMES
from faceloom.training._stand_ins.preview.animating import animate_portrait
from faceloom.training._stand_ins.preview.model import PreviewModel
from faceloom.training.config import Layout
from faceloom.training.diffusion.sampling import load_scheduler, sample
from faceloom.training.encoding.decoding import whole_frames
from faceloom.training.encoding.latents import CELL
from faceloom.training.encoding.pixels import PixelsCodec
from faceloom.training.encoding.shrink import shrunk
from faceloom.training.encoding.vae import to_frames
from faceloom.training.networks.face_projector import FaceProjector
from faceloom.training.networks.guider import LandmarkGuider, PixelsGuider, pixel_latents
from faceloom.training.networks.model import PortraitModel

Frames = Sequence[np.ndarray] | np.ndarray
OnStep = Callable[[int, int], None]


class PortraitAnimationPipeline(DiffusionPipeline):  # type: ignore[misc]
    """Animates a portrait with landmarks that were drawn on it.

    Its parts are registered as modules, so ``to``, ``enable_model_cpu_offload`` and ``set_progress_bar_config`` work as in
    diffusers. ``vae`` is ``None`` for the codec ``pixels``. ``image_encoder`` (SigLIP) is ``None`` if the face tokens need
    no network. ``scheduler`` may be replaced by another ``CogVideoXDDIMScheduler`` or ``CogVideoXDPMScheduler``.
    """

    model_cpu_offload_seq = "image_encoder->face_projector->guider->transformer->vae"
    memory: MemoryPlan | None = None
    """How it uses memory, if :func:`faceloom.animation.loading.load_pipeline` has loaded it."""

    def __init__(
        self,
        transformer: CogVideoXTransformer3DModel,
        face_projector: FaceProjector,
        guider: LandmarkGuider | PixelsGuider,
        scheduler: Any,
        vae: AutoencoderKLCogVideoX | None,
        image_encoder: Any,
        trained_on: TrainedOn = RELEASE,
    ) -> None:
        super().__init__()
        self.register_modules(
            transformer=transformer,
            face_projector=face_projector,
            guider=guider,
            scheduler=scheduler,
            vae=vae,
            image_encoder=image_encoder,
        )
        self.trained_on = trained_on

    @classmethod
    def from_pretrained(
        cls,
        checkpoint: str | Path,
        *,
        device: Device = "auto",
        dtype: torch.dtype | None = None,
        siglip_model: str | None = None,
        adapter: str | Path | None = None,
    ) -> Self:
        """Load the pipeline of ``checkpoint``: SkyReels-A1's release, or what ``faceloom export`` wrote in either layout.

        ``dtype`` is that of transformer, projector, guider and VAE: by default float32 on the CPU, and bfloat16 on a GPU,
        or float16 below compute capability 8.0.
        SigLIP always runs in float32, as in curation. ``siglip_model`` is needed if the one of training is not found.
        ``adapter`` is the export of an adapter that was trained on ``checkpoint``.
        Raises :class:`UserError` that says what is missing and where to get it.
        """
        target = torch_device(device, "device")
        if dtype is None:
            dtype = choose_dtype(target)
        pipeline = cls._load(find_checkpoint(checkpoint, siglip_model, adapter), dtype)
        return pipeline.to(target)  # type: ignore[no-any-return]

    @classmethod
    def _load(cls, found: Found, dtype: torch.dtype) -> Self:
        """Load all parts into main memory."""
        model = load_model(found, dtype)
        assert model.guider is not None
        return cls(
            transformer=model.transformer,
            face_projector=model.face,
            guider=model.guider,
            scheduler=load_scheduler(found.scheduler),
            vae=load_picture_vae(found, dtype),
            image_encoder=load_image_encoder(found),
            trained_on=found.trained_on,
        )

    @property
    def layout(self) -> Layout:
        """Which pictures make up a window (:mod:`faceloom.animation.windows`)."""
        return self.trained_on.layout

    @property
    def style(self) -> str:
        """Drawing style of the driving landmarks (:mod:`faceloom.landmarks.drawing`)."""
        return self.trained_on.style

    @property
    def fps(self) -> int:
        """Frames per second."""
        return self.trained_on.fps

    @property
    def inertia(self) -> float:
        """How much the rotation of SMIRK's head is smoothed."""
        return self.trained_on.inertia

    @property
    def robust_pupils(self) -> bool:
        """Whether SMIRK's pupils are placed with :func:`faceloom.landmarks.smirk_backend.carry_robustly`."""
        return self.trained_on.robust_pupils

    @property
    def height(self) -> int:
        """Height of canvas, drawings and frames in px; 480 for the paper's model."""
        return int(self.transformer.config.sample_height) * CELL * self.trained_on.shrink

    @property
    def width(self) -> int:
        """Width of canvas, drawings and frames in px; 720 for the paper's model."""
        return int(self.transformer.config.sample_width) * CELL * self.trained_on.shrink

    def enable_vae_tiling(self) -> None:
        """Let the VAE encode and decode overlapping tiles, which saves memory. Does nothing without a VAE."""
        if self.vae is not None:
            self.vae.enable_tiling()

    def enable_vae_slicing(self) -> None:
        """Let the VAE process the videos of a batch one by one. Does nothing without a VAE."""
        if self.vae is not None:
            self.vae.enable_slicing()

    def __call__(
        self,
        canvas: np.ndarray,
        face: np.ndarray,
        drawings: Frames,
        reference_drawing: np.ndarray | None = None,
        *,
        steps: int = 10,
        guidance: float = 3.0,
        seed: int = 0,
        overlap: int = 8,
        seams: Seams = "faded",
        on_step: OnStep | None = None,
        _is_sample: bool = False,
    ) -> Iterator[np.ndarray]:
        """Yield one frame uint8 [H, W, 3] for each of ``drawings``, in order. Windows are computed when they are needed.

        - ``canvas`` uint8 [H, W, 3]: the portrait in the model's frame, ``height`` × ``width``;
        - ``face`` uint8 [512, 512, 3]: its face, aligned (:func:`faceloom.curation.face_tokens._face_tokens.align_face`);
        - ``drawings`` uint8 [T, H, W, 3], or a sequence whose slices are such arrays: the driving landmarks on the
          portrait in that frame, in ``style``, at ``fps``;
        - ``reference_drawing`` uint8 [H, W, 3]: the portrait's own landmarks (style ``a1_2d``), for the layout
          ``ref1+48``.

        ``steps`` are those of the scheduler. ``guidance`` is the strength of guidance by the face
        (:func:`faceloom.training.diffusion.sampling.sample`). Equal arguments give equal bits on one machine; the noise is
        drawn on the CPU from ``seed``. Windows share ``overlap`` frames or up to three more
        (:mod:`faceloom.animation.windows`), and meet as ``seams`` says. ``on_step`` is called with the number of steps done
        and that of all steps.

        Raises :class:`UserError` immediately if pictures do not fit the model, or if ``steps`` or ``overlap`` is not
        possible, and later if the model computes NaN or infinity.
        """
        self._check_pictures(canvas, face, drawings, reference_drawing)
        check_steps(steps, self.scheduler.config)
        if not 0 <= overlap <= MOST_OVERLAP:
            raise UserError(f"overlap must be from 0 to {MOST_OVERLAP} frames, not {overlap}")
        if self.trained_on.is_preview:
            preview = PreviewModel(self.transformer, self.face_projector, self.guider)
            return animate_portrait(preview, canvas, reference_drawing, drawings, on_step)
        plan = windows(len(drawings), self.layout, overlap, _is_sample)
        return self._generate_frames(
            plan, canvas, face, drawings, reference_drawing, steps, guidance, seed, seams, on_step
        )

    def _generate_frames(
        self,
        plan: Sequence[Window],
        canvas: np.ndarray,
        face: np.ndarray,
        drawings: Frames,
        reference_drawing: np.ndarray | None,
        steps: int,
        guidance: float,
        seed: int,
        seams: Seams,
        on_step: OnStep | None,
    ) -> Iterator[np.ndarray]:
        device = self._execution_device
        generator = torch.Generator().manual_seed(seed)
        schedule = {**self.scheduler.config, "_class_name": type(self.scheduler).__name__}
        model = PortraitModel(self.transformer, self.face_projector, self.guider)
        reference: Tensor | None = None
        with repeatable_inference():
            tokens = self._face_tokens(face).to(device, self.transformer.dtype)
        ties = Ties(seams, steps)
        done = 0
        total = steps * len(plan)
        if device.type == "cpu":
            _warn_if_large(self.transformer, total * (2 if guidance > 1 else 1))
        with self.progress_bar(total=total) as bar:

            def make(window: Window) -> np.ndarray:
                nonlocal reference
                if reference is None or seams == "release":  # which makes each window as if it were the first
                    with repeatable_inference():
                        reference = self._encode_reference(canvas, generator, model.latent_shape[0])
                noise = ties.begin(window, torch.randn(1, *model.latent_shape, generator=generator))

                def stepped(_step: int, latents: Tensor) -> Tensor:
                    nonlocal done
                    done += 1
                    bar.update()
                    if on_step is not None:
                        on_step(done, total)
                    return ties.after_step(latents)

                control = window_drawings(window, drawings, reference_drawing if self.layout == "ref1+48" else None)
                with repeatable_inference():
                    landmarks = model.landmark_latents(torch.from_numpy(control)[None].to(device))
                    latents = sample(
                        model,
                        schedule,
                        reference=reference.to(device, self.transformer.dtype),
                        landmarks=landmarks.to(self.transformer.dtype),
                        face_tokens=tokens,
                        noise=noise.to(device),
                        steps=steps,
                        guidance=guidance,
                        generator=generator,
                        on_step=stepped,
                    )
                    return self._decode(latents)

            try:
                yield from joined(plan, make, seams)
            finally:
                self.maybe_free_model_hooks()

    def _encode_reference(self, canvas: np.ndarray, generator: torch.Generator, frames: int) -> Tensor:
        """Scaled latents [1, F, 16, h, w]: the portrait in latent 0, then zeros. A VAE's latent is sampled."""
        pixels = torch.tensor(canvas).permute(2, 0, 1)[None, :, None].float() / 127.5 - 1
        if self.vae is None:
            latent = shrunk(pixel_latents(pixels), self.trained_on.shrink)
        else:
            encoded = self.vae.encode(pixels.to(self._execution_device, self.vae.dtype)).latent_dist
            latent = self.vae.config.scaling_factor * encoded.sample(generator)
        return functional.pad(latent.transpose(1, 2), (0, 0, 0, 0, 0, 0, 0, frames - 1))

    def _face_tokens(self, face: np.ndarray) -> Tensor:
        """Face tokens [1, 729, 1152], rounded to float16 as in a dataset."""
        if self.image_encoder is None:
            return torch.from_numpy(PatchTokens()(face))[None]
        pixels = torch.from_numpy(siglip_pixels(face, self.image_encoder.config.image_size))[None]
        pixels = pixels.to(self._execution_device, self.image_encoder.dtype)
        hidden: Tensor = self.image_encoder(pixel_values=pixels).last_hidden_state
        return hidden.half()

    def _decode(self, latents: Tensor) -> np.ndarray:
        """Scaled latents float32 [1, F, 16, h, w] → pictures uint8 [4F−3, H, W, 3]."""
        _check_finite(latents, "model")
        if self.vae is None:
            return whole_frames(PixelsCodec().decode, latents, 1.0)
        unscaled = latents.transpose(1, 2) / self.vae.config.scaling_factor
        pixels = self.vae.decode(unscaled.to(self.vae.dtype)).sample[0]
        _check_finite(pixels, "model's VAE")
        return to_frames(pixels)

    def _check_pictures(
        self, canvas: np.ndarray, face: np.ndarray, drawings: Frames, reference_drawing: np.ndarray | None
    ) -> None:
        picture = (self.height, self.width, 3)
        if not len(drawings):
            raise UserError("there are no drawings; give at least one")
        if self.layout == "ref1+48" and reference_drawing is None:
            raise UserError("this model also needs a drawing of the portrait's own landmarks; give reference_drawing")
        for name, given, shape in (
            ("canvas", canvas, picture),
            ("face", face, (FACE_SIZE, FACE_SIZE, 3)),
            ("a drawing", np.asarray(drawings[:1])[0], picture),
            ("reference_drawing", reference_drawing, picture),
        ):
            if given is not None and (given.shape != shape or given.dtype != np.uint8):
                raise UserError(f"{name} must be uint8 {list(shape)}, not {given.dtype} {list(given.shape)}")


def _check_finite(values: Tensor, source: str) -> None:
    """Refuse NaN and infinity, which would become black or white frames."""
    if not values.isfinite().all():
        on_old_gpu = "; on this GPU, first try --set load.dtype=fp32" if is_old_gpu(values.device) else ""
        raise UserError(
            f"the {source} computed NaN or infinity, so there is no video; its weights are damaged or its numbers "
            f"overflow: download it again, or export an earlier checkpoint{on_old_gpu}"
        )


def _warn_if_large(transformer: Any, passes: int) -> None:
    if transformer.num_parameters() >= LARGE_MODEL_PARAMETERS:
        sizes = transformer.config
        tokens = LATENT_FRAMES * sizes.sample_height * sizes.sample_width / sizes.patch_size**2
        width = sizes.num_attention_heads * sizes.attention_head_dim
        warn_about_cpu_time("this animation", passes * sizes.num_layers * tokens * width * (24 * width + 4 * tokens))
