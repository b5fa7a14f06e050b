"""Assemble the batch that a training step takes: the samples' fields, their loss weights and their random draws.

In a raw batch, the fields of the layer of latents are named ``LAYER/FIELD``. ``__key__`` holds the samples' ids, and
``__position__`` their positions. Moments have 16 channels of the mean and, from a VAE, 16 of the log-variance.
"""

from collections.abc import Callable, Mapping
from dataclasses import dataclass, fields, replace
from typing import Any, Literal, Self

import cv2
import numpy as np
import torch
from torch import Tensor
from torch.nn import functional

from faceloom.landmarks.backend import Backend
from faceloom.shards.video import decode_video
from faceloom.training.batches.loss_weight import sample_weight
from faceloom.training.batches.randomness import Draws, choose
from faceloom.training.config import CodecConfig, DataConfig, ReferenceConfig, RenderConfig, WeightConfig
from faceloom.training.encoding.drawings import draw_landmarks, list_landmark_fields
from faceloom.training.encoding.shrink import shrunk

Landmarks = Literal["cached", "rendered"]


@dataclass(frozen=True)
class Recipe:
    """The settings that turn samples into the model's input.

    They are sections of the configuration, the run's seed, and the landmark and dropout settings of the current
    training stage.
    """

    data: DataConfig
    codec: CodecConfig
    reference: ReferenceConfig
    weight: WeightConfig
    landmarks: Landmarks = "cached"
    face_dropout: float = 0.0
    landmark_dropout: float = 0.0
    seed: int = 0


@dataclass(frozen=True, eq=False)
class PreparedBatch:
    """A batch of B samples. Its latents are not yet scaled, and its tensors are on the CPU until :meth:`to` moves them.

    The shapes below are those of an ordinary run. ``data.keep_shrunk`` downscales the drawings too, and the preview
    model for CPUs gets no face tokens, and trains on a few small face crops instead of whole samples.
    """

    clip_ids: tuple[str, ...]
    video: Tensor
    """The moments of the samples, bfloat16 ``[B, 16 or 32, F, h, w]``."""
    reference: Tensor | None
    """The moments of the references, bfloat16 ``[B, 16 or 32, 1, h, w]``, or None if ``reference_pixels`` is set."""
    reference_pixels: Tensor | None
    """The references as uint8 RGB ``[B, 480, 720, 3]``, if they are to be encoded during training."""
    landmarks: Tensor | None
    """The latents of the landmark drawings, bfloat16 ``[B, 16, F, h, w]``, or None if ``renders`` is set."""
    renders: Tensor | None
    """The landmark drawings as uint8 RGB ``[B, 49, 480, 720, 3]``, if the model is to encode them."""
    face_tokens: Tensor
    """The embeddings of the faces, float16 ``[B, 729, 1152]``."""
    weight: Tensor
    """The loss weight of each latent cell, float32 ``[B, F, h, w]``."""
    draws: Draws
    scale: float
    """The factor by which the codec's latents are multiplied before the model sees them."""
    mean_weight: float
    """The mean loss weight, for the metrics."""
    above_1: float
    """The fraction of the latent cells whose loss weight exceeds 1."""

    def __len__(self) -> int:
        """Return the number of samples."""
        return len(self.clip_ids)

    def to(self, device: torch.device | str) -> Self:
        """Return the batch on ``device``. From pinned memory, this does not wait for the copy."""
        return self._map_tensors(lambda tensor: tensor.to(device, non_blocking=True))

    def pinned(self) -> Self:
        """Return the batch in pinned memory, from which a GPU can copy while it computes."""
        return self._map_tensors(lambda tensor: tensor if tensor.is_pinned() else tensor.pin_memory())

    def _map_tensors(self, transform: Callable[[Tensor], Tensor]) -> Self:
        """Return a copy of the batch with ``transform`` applied to each tensor, including those of its random draws."""
        new_batch: Self = replace(_map_tensor_fields(self, transform), draws=_map_tensor_fields(self.draws, transform))
        return new_batch


class Preparer:
    """Makes a :class:`PreparedBatch` from decoded fields. Only one thread at a time may use it.

    Args:
        scale: The factor by which the codec's latents are multiplied before the model sees them.
        render: How the landmarks were drawn when the dataset's latents were encoded.
        backend: The landmark backend, which is needed only if landmarks are drawn during training.
    """

    def __init__(self, recipe: Recipe, scale: float, render: RenderConfig, backend: Backend | None) -> None:
        self.recipe = recipe
        self._scale = scale
        self.render = render
        self.backend = backend

    def __call__(self, raw: Mapping[str, Any], draws: Draws) -> PreparedBatch:
        """Prepare a batch from the samples' fields, in the form that :class:`faceloom.shards.loader.Loader` returns."""
        recipe = self.recipe
        layer_prefix = f"{self.recipe.data.layer}/"
        samples = [get_batch_sample(raw, row) for row in range(len(raw["__key__"]))]
        weights = [sample_weight(sample, recipe.weight, recipe.data.layout) for sample in samples]
        is_rendered = recipe.landmarks == "rendered"

        # The reference is passed on as pixels if it gets noise, or is not the frame whose latents the layer stores.
        reference_images = (
            np.stack([self._load_reference_image(sample) for sample in samples]) if recipe.reference.of_pixels else None
        )
        return PreparedBatch(
            clip_ids=tuple(raw["__key__"]),
            video=self._shrink_latents(raw[layer_prefix + "video_moments.safetensors"]),
            reference=None
            if reference_images is not None
            else self._shrink_latents(raw[layer_prefix + "reference_moments.safetensors"]),
            reference_pixels=None if reference_images is None else torch.from_numpy(reference_images),
            landmarks=None if is_rendered else self._shrink_latents(raw[layer_prefix + "landmark_latents.safetensors"]),
            renders=torch.from_numpy(np.stack([self._draw_landmarks(sample) for sample in samples]))
            if is_rendered
            else None,
            face_tokens=raw["face_tokens.npy"],
            weight=functional.avg_pool2d(
                torch.from_numpy(np.stack([weight.weight for weight in weights])), self.recipe.data.shrink
            ),
            draws=draws,
            scale=self._scale,
            mean_weight=float(np.mean([weight.mean for weight in weights])),
            above_1=float(np.mean([weight.above_1 for weight in weights])),
        )

    def _shrink_latents(self, latents: Tensor) -> Tensor:
        """Downscale latents ``[B, C, F, 60, 90]`` by the factor ``data.shrink``, to ``[B, C, F, h, w]``."""
        return shrunk(latents, self.recipe.data.shrink)

    def _draw_landmarks(self, sample: Mapping[str, Any]) -> np.ndarray:
        """Draw a sample's landmarks, as uint8 RGB ``[49, 480, 720, 3]``."""
        assert self.backend is not None
        return draw_landmarks(sample, self.backend, self.render, self.recipe.data.layout)

    def _load_reference_image(self, sample: Mapping[str, Any]) -> np.ndarray:
        """Return the reference image that ``reference.frame`` selects, as uint8 RGB ``[480, 720, 3]``."""
        if self.recipe.reference.frame == "stored":
            image = cv2.imdecode(np.frombuffer(sample["reference.jpg"], np.uint8), cv2.IMREAD_COLOR_RGB)
            return np.asarray(image, np.uint8)
        frame_index = 0
        if self.recipe.reference.frame == "random_in_clip":
            num_valid_frames = sample["meta.json"]["n_valid"]
            frame_index = choose(self.recipe.seed, int(sample["__position__"]), num_valid_frames, "reference frame")
        return np.asarray(decode_video(sample["video.mp4"])[frame_index])


def needed_fields(recipe: Recipe, backend: str) -> tuple[str, ...]:
    """Return the names of the fields that must be read of each sample to follow ``recipe``.

    Args:
        backend: The name of the landmark backend for which the dataset's landmarks were recorded.
    """
    # The preview model crops its reference from the video's latents, and needs neither face tokens nor flow.
    if recipe.data.is_for_preview:
        return f"{recipe.data.layer}/video_moments.safetensors", *list_landmark_fields(backend)

    # The loss weight comes from the optical flow, or from the landmarks in the variant `landmarks`. The variant `face`
    # needs both.
    latent_fields = ["video_moments"]
    base_fields = [
        "meta.json",
        "landmarks.u16.npy" if recipe.weight.variant == "landmarks" else "flow.npy",
        "face_tokens.npy",
    ]
    if recipe.landmarks == "cached":
        latent_fields.append("landmark_latents")
    else:
        base_fields += list_landmark_fields(backend)
    if recipe.weight.variant == "face":
        base_fields.append("landmarks.u16.npy")

    # Another frame than the stored reference must be decoded from the video, and adding noise needs the reference's
    # pixels.
    if recipe.reference.frame != "stored":
        base_fields.append("video.mp4")
    elif recipe.reference.noise:
        base_fields.append("reference.jpg")
    else:
        latent_fields.append("reference_moments")
    layer_fields = [f"{recipe.data.layer}/{name}.safetensors" for name in latent_fields]
    return tuple(dict.fromkeys([*layer_fields, *base_fields]))


def get_batch_sample(raw: Mapping[str, Any], row: int) -> dict[str, Any]:
    """Return one sample of a raw batch, with tensors in NumPy. The latents are omitted, because NumPy has no bfloat16."""
    return {
        name: values[row].numpy() if isinstance(values, Tensor) else values[row]
        for name, values in raw.items()
        if "/" not in name
    }


def _map_tensor_fields(instance: Any, transform: Callable[[Tensor], Tensor]) -> Any:
    """Return a copy of a dataclass instance, with ``transform`` applied to each field that is a tensor."""
    values = {field.name: getattr(instance, field.name) for field in fields(instance)}
    return replace(instance, **{name: transform(value) for name, value in values.items() if isinstance(value, Tensor)})
