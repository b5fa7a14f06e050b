"""A pipeline in the style of diffusers, which animates a portrait from drawings of driving landmarks (SkyReels-A1 §3).

The transformer is conditioned on three inputs: the latent of the canvas (the *reference*), the landmark drawings of all
frames as the guider encodes them, and the face tokens.

A long video is generated in overlapping windows (see :mod:`faceloom.animation.windows`). The model's *layout* says what
a window holds: 49 driving frames (``contiguous49``), or the portrait followed by 48 driving frames (``ref1+48``).

One latent cell covers ``CELL`` × ``CELL`` = 8 × 8 px. A model with the codec ``pixels`` has no VAE, and its latents may
be average-pooled further by the factor ``trained_on.shrink``.
"""

from collections.abc import Callable, Iterator, Sequence
from pathlib import Path
from typing import Any, Self

import numpy as np
import torch
from diffusers import AutoencoderKLCogVideoX, CogVideoXTransformer3DModel, DiffusionPipeline
from torch import Tensor
from torch.nn import functional

from faceloom.animation.checkpoint import RELEASE, CheckpointFiles, TrainedOn, check_steps, find_checkpoint
from faceloom.animation.components import choose_dtype, load_image_encoder, load_model, load_picture_vae
from faceloom.animation.memory_plan import MemoryPlan
from faceloom.animation.seams import WindowLinks
from faceloom.animation.windows import MAX_OVERLAP, Seams, Window, iter_joined_frames, window_drawings, windows
from faceloom.curation.face_tokens.encoder import PatchTokens, siglip_pixels
from faceloom.errors import UserError
from faceloom.host.gpu.device import Device, repeatable_inference, torch_device
from faceloom.host.gpu.old_gpus import is_old_gpu
from faceloom.host.gpu.torch_defaults import use_torch_defaults
from faceloom.host.messages.cpu_time import LARGE_MODEL_PARAMETERS, warn_about_cpu_time
from faceloom.shards.schema import FACE_SIZE, LATENT_FRAMES
from faceloom.training.config import Layout
from faceloom.training.cpu_models.preview.animation import animate_portrait
from faceloom.training.cpu_models.preview.warp import assemble_preview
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
"""A progress callback. It receives the number of finished denoising steps, and their total number over all windows."""


class PortraitAnimationPipeline(DiffusionPipeline):  # type: ignore[misc]
    """Animates a portrait from drawings of landmarks that have been retargeted to it.

    Its components are registered as modules, so ``to``, ``enable_model_cpu_offload`` and ``set_progress_bar_config``
    work as in diffusers.

    Args:
        face_projector: Projects the face tokens for the transformer.
        guider: Encodes the landmark drawings.
        scheduler: A ``CogVideoXDDIMScheduler`` or ``CogVideoXDPMScheduler``. It may be replaced by another one later.
        vae: The VAE, or None for a model with the codec ``pixels``.
        image_encoder: SigLIP's vision encoder, or None if the face tokens do not come from SigLIP.
        trained_on: The input format that the model was trained on.
    """

    model_cpu_offload_seq = "image_encoder->face_projector->guider->transformer->vae"
    memory: MemoryPlan | None = None
    """The memory plan, if the pipeline was loaded by :func:`faceloom.animation.pipeline_loader.load_pipeline`."""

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
        """Load the pipeline of a checkpoint.

        Args:
            checkpoint: SkyReels-A1's release, or a whole model that ``faceloom export`` wrote, in either of its layouts.
            dtype: The precision of the transformer, projector, guider and VAE. The default is float32 on the CPU, and
                on a GPU bfloat16, or float16 below compute capability 8.0. SigLIP always runs in float32, as it does
                when a dataset is built.
            siglip_model: The folder or id of the SigLIP model used in training. It is needed if that is not found
                automatically.
            adapter: An exported LoRA adapter that was trained on this checkpoint.

        Raises:
            UserError: If something is missing. The message says where to get it.
        """
        target_device = torch_device(device, "device")
        if dtype is None:
            dtype = choose_dtype(target_device)
        pipeline = cls.load_checkpoint(find_checkpoint(checkpoint, siglip_model, adapter), dtype)
        return pipeline.to(target_device)  # type: ignore[no-any-return]

    @classmethod
    @use_torch_defaults()
    def load_checkpoint(cls, checkpoint: CheckpointFiles, dtype: torch.dtype) -> Self:
        """Load all components of a checkpoint into main memory, and assemble the pipeline."""
        model = load_model(checkpoint, dtype)
        assert model.guider is not None
        return cls(
            transformer=model.transformer,
            face_projector=model.face,
            guider=model.guider,
            scheduler=load_scheduler(checkpoint.scheduler),
            vae=load_picture_vae(checkpoint, dtype),
            image_encoder=load_image_encoder(checkpoint),
            trained_on=checkpoint.trained_on,
        )

    @property
    def layout(self) -> Layout:
        """Which frames make up a window of 49 (see :mod:`faceloom.animation.windows`)."""
        return self.trained_on.layout

    @property
    def style(self) -> str:
        """Drawing style of the driving landmarks (:mod:`faceloom.landmarks.drawing`)."""
        return self.trained_on.style

    @property
    def fps(self) -> int:
        """The frame rate at which the model was trained."""
        return self.trained_on.fps

    @property
    def inertia(self) -> float:
        """The smoothing of the head's rotation in SMIRK's landmarks: the fraction that each frame takes from the
        previous one.
        """
        return self.trained_on.inertia

    @property
    def robust_pupils(self) -> bool:
        """Whether SMIRK's pupils are placed with :func:`faceloom.landmarks.smirk.backend.carry_robustly`."""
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
        is_sample: bool = False,
    ) -> Iterator[np.ndarray]:
        """Return an iterator over the generated frames, uint8 ``[H, W, 3]``, one for each drawing.

        Each window is computed when its frames are needed. On one machine and with the same number of threads, the same
        arguments give bit-identical frames, whatever the caller's autocast, TF32 and default dtype.

        The small CPU models (``--config preview`` and the demo's warp model) have no windows and no denoising. They use
        only ``canvas``, the drawings and ``on_step``, which then counts frames. They raise :class:`UserError` if the
        portrait is in profile, or if its drawing lacks an eye or the nose.

        Args:
            canvas: The portrait in the model's frame of :attr:`height` × :attr:`width` px, uint8 ``[H, W, 3]``.
            face: The portrait's face, uint8 ``[512, 512, 3]``, aligned by
                :func:`faceloom.curation.face_tokens.encoder.align_face`.
            drawings: The driving landmarks on the canvas, in :attr:`style` and at :attr:`fps`. This is uint8
                ``[T, H, W, 3]``, or a sequence whose slices are such arrays.
            reference_drawing: The portrait's own landmarks in the style ``a1_2d``, uint8 ``[H, W, 3]``. The layout
                ``ref1+48`` requires it.
            steps: The number of denoising steps per window.
            guidance: The scale of classifier-free guidance by the face (see
                :func:`faceloom.training.diffusion.sampling.sample`).
            seed: The seed of the noise, which is drawn on the CPU.
            overlap: The minimum number of frames that neighbouring windows share. They may share up to three more (see
                :mod:`faceloom.animation.windows`).
            seams: How neighbouring windows are joined. ``faded`` cross-fades their shared latents and frames.
                ``release`` blends the latents in the middle steps only, and then cuts from one window to the next.
            on_step: Called with the number of finished steps, and the total number over all windows.
            is_sample: Whether the input is an evaluation sample from a held-out dataset. In the layout ``ref1+48``,
                the portrait then takes the place of drawing 0, as in training, if there are at most 49 drawings.

        Raises:
            UserError: Immediately if an image does not fit the model, or if ``steps`` or ``overlap`` is out of range.
                During iteration if the model computes NaN or infinity.
        """
        self._check_pictures(canvas, face, drawings, reference_drawing)
        check_steps(steps, self.scheduler.config)
        if not 0 <= overlap <= MAX_OVERLAP:
            raise UserError(f"overlap must be from 0 to {MAX_OVERLAP} frames, not {overlap}")
        if self.trained_on.is_preview:
            preview_model = assemble_preview(self.transformer, self.face_projector, self.guider)
            return animate_portrait(preview_model, canvas, reference_drawing, drawings, on_step)
        window_plan = windows(len(drawings), self.layout, overlap, is_sample)
        return self._generate_frames(
            window_plan, canvas, face, drawings, reference_drawing, steps, guidance, seed, seams, on_step
        )

    def _generate_frames(
        self,
        window_plan: Sequence[Window],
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
        """Denoise and decode the planned windows one after another, and yield the joined frames. See :meth:`__call__`."""
        device = self._execution_device
        generator = torch.Generator().manual_seed(seed)
        scheduler_config = {**self.scheduler.config, "_class_name": type(self.scheduler).__name__}
        model = PortraitModel(self.transformer, self.face_projector, self.guider)
        reference: Tensor | None = None
        with repeatable_inference():
            face_tokens = self._face_tokens(face).to(device, self.transformer.dtype)

        # ``window_links`` remembers the last latents of each window at every step, so that the next window can blend
        # the latents that they share. With ``faded`` seams, ``begin`` also gives these the same initial noise.
        window_links = WindowLinks(seams, steps)
        num_steps_done = 0
        num_steps = steps * len(window_plan)

        # Classifier-free guidance takes two forward passes per step.
        if device.type == "cpu":
            _warn_if_slow_on_cpu(self.transformer, num_steps * (2 if guidance > 1 else 1))
        with self.progress_bar(total=num_steps) as bar:

            @use_torch_defaults()
            def generate_window(window: Window) -> np.ndarray:
                """Denoise one window, and return its 49 decoded frames."""
                nonlocal reference
                # The release generates each window as if it were the first, so it samples the reference latent again.
                if reference is None or seams == "release":
                    with repeatable_inference():
                        reference = self._encode_reference(canvas, generator, model.latent_shape[0])
                noise = window_links.begin(window, torch.randn(1, *model.latent_shape, generator=generator))

                def after_step(_step: int, latents: Tensor) -> Tensor:
                    """Report progress, and blend the latents that this window shares with the previous one."""
                    nonlocal num_steps_done
                    num_steps_done += 1
                    bar.update()
                    if on_step is not None:
                        on_step(num_steps_done, num_steps)
                    return window_links.after_step(latents)

                drawing_frames = window_drawings(
                    window, drawings, reference_drawing if self.layout == "ref1+48" else None
                )
                with repeatable_inference():
                    landmarks = model.landmark_latents(torch.from_numpy(drawing_frames)[None].to(device))
                    latents = sample(
                        model,
                        scheduler_config,
                        reference=reference.to(device, self.transformer.dtype),
                        landmarks=landmarks.to(self.transformer.dtype),
                        face_tokens=face_tokens,
                        noise=noise.to(device),
                        steps=steps,
                        guidance=guidance,
                        generator=generator,
                        on_step=after_step,
                    )
                    return self._decode(latents)

            # Windows are generated one at a time, and the frames that neighbours share are merged.
            try:
                yield from iter_joined_frames(window_plan, generate_window, seams)
            finally:
                self.maybe_free_model_hooks()

    def _encode_reference(self, canvas: np.ndarray, generator: torch.Generator, num_latent_frames: int) -> Tensor:
        """Encode the portrait as scaled latents ``[1, F, 16, h, w]``, with the portrait in latent frame 0 and zeros
        after it.

        With a VAE, the latent is sampled from the encoder's distribution.
        """
        pixels = torch.tensor(canvas).permute(2, 0, 1)[None, :, None].float() / 127.5 - 1
        if self.vae is None:
            latent = shrunk(pixel_latents(pixels), self.trained_on.shrink)
        else:
            distribution = self.vae.encode(pixels.to(self._execution_device, self.vae.dtype)).latent_dist
            # `distribution.sample` draws in the VAE's dtype, for which torch may give other numbers from the same seed.
            noise = torch.randn(distribution.mean.shape, generator=generator).to(distribution.mean)
            latent = self.vae.config.scaling_factor * (distribution.mean + distribution.std * noise)
        return functional.pad(latent.transpose(1, 2), (0, 0, 0, 0, 0, 0, 0, num_latent_frames - 1))

    def _face_tokens(self, face: np.ndarray) -> Tensor:
        """Return the face tokens of an aligned face, ``[1, 729, 1152]``, rounded to float16 as they are in a dataset."""
        # Without SigLIP, the tokens are made from raw pixel patches of the face.
        if self.image_encoder is None:
            return torch.from_numpy(PatchTokens()(face))[None]
        pixels = torch.from_numpy(siglip_pixels(face, self.image_encoder.config.image_size))[None]
        pixels = pixels.to(self._execution_device, self.image_encoder.dtype)
        tokens: Tensor = self.image_encoder(pixel_values=pixels).last_hidden_state
        return tokens.half()

    def _decode(self, latents: Tensor) -> np.ndarray:
        """Decode scaled latents, float32 ``[1, F, 16, h, w]``, to frames, uint8 ``[4F−3, H, W, 3]``."""
        _check_finite(latents, "model")

        # Latents of the codec ``pixels`` are not scaled, so their scaling factor is 1.
        if self.vae is None:
            return whole_frames(PixelsCodec().decode, latents, 1.0)
        vae_latents = latents.transpose(1, 2) / self.vae.config.scaling_factor
        pixels = self.vae.decode(vae_latents.to(self.vae.dtype)).sample[0]
        _check_finite(pixels, "model's VAE")
        return to_frames(pixels)

    def _check_pictures(
        self, canvas: np.ndarray, face: np.ndarray, drawings: Frames, reference_drawing: np.ndarray | None
    ) -> None:
        """Raise :class:`UserError` if an input is missing or has the wrong shape or dtype. Only the first drawing is
        checked.
        """
        frame_shape = (self.height, self.width, 3)
        if not len(drawings):
            raise UserError("there are no drawings; pass at least one")
        if self.layout == "ref1+48" and reference_drawing is None:
            raise UserError("this model also needs a drawing of the portrait's own landmarks; pass reference_drawing")
        for name, image, expected_shape in (
            ("canvas", canvas, frame_shape),
            ("face", face, (FACE_SIZE, FACE_SIZE, 3)),
            ("a drawing", np.asarray(drawings[:1])[0], frame_shape),
            ("reference_drawing", reference_drawing, frame_shape),
        ):
            if image is not None and (image.shape != expected_shape or image.dtype != np.uint8):
                raise UserError(f"{name} must be uint8 {list(expected_shape)}, not {image.dtype} {list(image.shape)}")


def _check_finite(values: Tensor, source: str) -> None:
    """Raise :class:`UserError` if ``values`` contains NaN or infinity, which would become black or white frames.

    Args:
        source: The name of what computed the values, for the message.
    """
    if not values.isfinite().all():
        fp32_advice = "; on this GPU, first try --set load.dtype=fp32" if is_old_gpu(values.device) else ""
        raise UserError(
            f"the {source} computed NaN or infinity, so no video was generated; its weights are damaged or its "
            f"activations overflow: download it again, or export an earlier checkpoint{fp32_advice}"
        )


def _warn_if_slow_on_cpu(transformer: Any, num_forward_passes: int) -> None:
    """Warn about the time that the animation will take on the CPU, estimated from its FLOPs, if the transformer is large."""
    if transformer.num_parameters() >= LARGE_MODEL_PARAMETERS:
        config = transformer.config
        num_tokens = LATENT_FRAMES * config.sample_height * config.sample_width / config.patch_size**2
        hidden_size = config.num_attention_heads * config.attention_head_dim

        # With hidden size d and n tokens, a layer takes 24·d² FLOPs per token for its linear maps, and 4·n·d for
        # attention.
        warn_about_cpu_time(
            "this animation",
            num_forward_passes * config.num_layers * num_tokens * hidden_size * (24 * hidden_size + 4 * num_tokens),
        )
