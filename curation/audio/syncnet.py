"""Compare lips with audio using SyncNet (Chung and Zisserman, 2016), with weights that the user supplies.

SyncNet embeds 0.2 s of face images and 0.2 s of audio in one space. The delay is the shift at which the embeddings are
closest. The computation follows the authors' ``syncnet_python``, so that confidences are comparable with those reported
elsewhere.
"""

from collections.abc import Iterable, Iterator
from pathlib import Path

import numpy as np
import torch
import torch.nn.functional as F  # noqa: N812 - its usual name
from torch import Tensor

from faceloom.curation.audio.lip_sync import Delay
from faceloom.curation.audio.speech import SOUND_RATE
from faceloom.curation.audio.syncnet_input import PICTURES_PER_S, cepstrum
from faceloom.errors import UserError
from faceloom.weights.state_dicts import load_state_dict

_IMAGES_PER_EMBEDDING = 5
"""The number of face images in one embedding, which covers 0.2 s."""
_AUDIO_FRAMES_PER_EMBEDDING = 20
"""The number of MFCC frames in one embedding, which covers 0.2 s."""
_AUDIO_FRAMES_PER_IMAGE = 4
_MAX_SHIFT_IMAGES = 15
"""The largest delay that is tried in each direction, in images of 40 ms."""
_BATCH_SIZE = 16

_Pooling = tuple[int, int | tuple[int, int], int] | None
"""The size, stride and padding of a max pooling, or None if there is none."""
_Layer = tuple[int, tuple[int, ...], int, int, _Pooling]
"""A convolution's index in the checkpoint, the shape of its weights, its stride, its padding, and the pooling after it."""
_LAYERS: dict[str, tuple[_Layer, ...]] = {
    "lip": (
        (0, (96, 3, 5, 7, 7), 2, 0, (3, 2, 0)),
        (4, (256, 96, 1, 5, 5), 2, 1, (3, 2, 1)),
        (8, (256, 256, 1, 3, 3), 1, 1, None),
        (11, (256, 256, 1, 3, 3), 1, 1, None),
        (14, (256, 256, 1, 3, 3), 1, 1, (3, 2, 0)),
        (18, (512, 256, 1, 6, 6), 1, 0, None),
    ),
    "aud": (
        (0, (64, 1, 3, 3), 1, 1, None),
        (4, (192, 64, 3, 3), 1, 1, (3, (1, 2), 0)),
        (8, (384, 192, 3, 3), 1, 1, None),
        (11, (256, 384, 3, 3), 1, 1, None),
        (14, (256, 256, 3, 3), 1, 1, (3, 2, 0)),
        (18, (512, 256, 5, 4), 1, 0, None),
    ),
}
"""The convolutions of the image branch (``lip``) and of the audio branch (``aud``)."""


class SyncNet:
    """The SyncNet model, on the CPU. The constructor raises :class:`UserError` if ``file`` does not hold its weights."""

    def __init__(self, file: Path) -> None:
        try:
            state_dict = load_state_dict(file)
            self._weights = dict(_fold_batch_norms(state_dict))
        except Exception as error:
            # torch.load passes on the errors of its readers: RuntimeError, EOFError, UnpicklingError and others.
            reason = str(error).split("\n")[0] or type(error).__name__
            raise UserError(
                f"sound.syncnet: {file} does not contain SyncNet's weights ({reason}); supply the published "
                "syncnet_v2.model"
            ) from None

    @torch.inference_mode()
    def delay(self, faces: Iterable[np.ndarray], sound: np.ndarray) -> Delay:
        """Return the delay between lips and audio, as a multiple of 40 ms. Its ``gain`` is SyncNet's confidence.

        Args:
            faces: Images from :func:`faceloom.curation.audio.syncnet_input.face_picture`, 25 per second.
            sound: Audio ``[N]`` at 16 kHz that begins with the first image.
        """
        audio_windows = torch.from_numpy(cepstrum(sound)).unfold(
            0, _AUDIO_FRAMES_PER_EMBEDDING, _AUDIO_FRAMES_PER_IMAGE
        )[:, None]
        lip_embeddings = [self._embed("lip", batch) for batch in _iter_face_batches(faces)]
        # Leave out the last groups of images, as the authors do.
        num_embeddings = min(
            sum(map(len, lip_embeddings)), len(sound) * PICTURES_PER_S // SOUND_RATE - _IMAGES_PER_EMBEDDING
        )
        return find_best_delay(
            torch.cat(lip_embeddings)[:num_embeddings].numpy(),
            self._embed("aud", audio_windows[:num_embeddings]).numpy(),
        )

    def _embed(self, branch: str, values: Tensor) -> Tensor:
        """Run the branch ``lip`` or ``aud`` on ``values[N, C, H, W]``, and return the embeddings ``[N, 1024]``."""
        for layer_index, _, stride, padding, pooling in _LAYERS[branch]:
            weights, bias = self._weights[f"netcnn{branch}.{layer_index}"]
            values = F.conv2d(values, weights, bias, stride, padding).relu_()
            if pooling is not None:
                values = F.max_pool2d(values, *pooling)
        hidden = F.linear(values.flatten(1), *self._weights[f"netfc{branch}.0"]).relu_()
        return F.linear(hidden, *self._weights[f"netfc{branch}.3"])


def _iter_face_batches(faces: Iterable[np.ndarray]) -> Iterator[Tensor]:
    """Yield every group of five consecutive face images, in batches of float32 ``[N, 15, 224, 224]``."""
    pending_faces: list[np.ndarray] = []
    for face in faces:
        pending_faces.append(face)
        if len(pending_faces) == _BATCH_SIZE + _IMAGES_PER_EMBEDDING - 1:
            yield _stack_face_groups(pending_faces)
            pending_faces = pending_faces[_BATCH_SIZE:]
    if len(pending_faces) >= _IMAGES_PER_EMBEDDING:
        yield _stack_face_groups(pending_faces)


def _stack_face_groups(faces: list[np.ndarray]) -> Tensor:
    """Stack every five consecutive face images along the channel axis, as float32 ``[len(faces) - 4, 15, 224, 224]``."""
    images = torch.from_numpy(np.stack(faces)).permute(0, 3, 1, 2).float()
    # The channels are ordered by colour and then by image, as in the weights.
    return images.unfold(0, _IMAGES_PER_EMBEDDING, 1).permute(0, 1, 4, 2, 3).flatten(1, 2)


def find_best_delay(seen: np.ndarray, heard: np.ndarray) -> Delay:
    """Return the delay at which the mean distance between lip and audio embeddings is smallest.

    Its ``gain`` is SyncNet's confidence: the median of the mean distances over all delays, minus the smallest one.

    Args:
        seen: The embeddings of the lips, ``[N, D]``.
        heard: The embeddings of the audio, ``[N, D]``.
    """
    # The audio embeddings are padded with zeros. That is odd, but it is how confidences are usually computed.
    padded = np.pad(heard, ((_MAX_SHIFT_IMAGES, _MAX_SHIFT_IMAGES), (0, 0)))
    shifted_audio = (padded[shift : shift + len(seen)] for shift in range(2 * _MAX_SHIFT_IMAGES + 1))
    distances = [float(np.linalg.norm(seen - audio_embeddings, axis=1).mean()) for audio_embeddings in shifted_audio]

    # The shift :data:`_MAX_SHIFT_IMAGES` means no delay. A smaller one pairs the lips with earlier audio, which gives a
    # positive delay: the lips come later.
    best_shift = int(np.argmin(distances))
    return Delay(
        (_MAX_SHIFT_IMAGES - best_shift) * 1000 / PICTURES_PER_S, float(np.median(distances)) - distances[best_shift]
    )


def _fold_batch_norms(state_dict: dict[str, Tensor]) -> Iterator[tuple[str, tuple[Tensor, Tensor]]]:
    """Yield each layer's name with its weights and bias, into which the following batch normalisation is folded.

    Raises:
        ValueError: If a tensor is missing, has the wrong shape, or is not finite.
    """

    def get_tensor(name: str, *shape: int) -> Tensor:
        value = state_dict.get(name) if isinstance(state_dict, dict) else None
        if not isinstance(value, Tensor) or value.shape != shape or not value.isfinite().all():
            raise ValueError(f"it has no finite tensor {name} of shape {list(shape)}")
        return value.float()

    for branch, layers in _LAYERS.items():
        shapes = {f"netcnn{branch}.{layer_index}": shape for layer_index, shape, *_ in layers}
        for name, shape in {**shapes, f"netfc{branch}.0": (512, 512), f"netfc{branch}.3": (1024, 512)}.items():
            weights = get_tensor(f"{name}.weight", *shape)
            bias = get_tensor(f"{name}.bias", shape[0])
            if shape[0] != 1024:  # The output layer has no batch normalisation.
                prefix, layer_index = name.rsplit(".", 1)
                normalisation = (
                    get_tensor(f"{prefix}.{int(layer_index) + 1}.{value}", shape[0])
                    for value in ("weight", "bias", "running_mean", "running_var")
                )
                scale, shift, mean, variance = normalisation
                scale = scale / (variance + 1e-5).sqrt()
                weights = weights * scale.view(-1, *[1] * (len(shape) - 1))
                bias = (bias - mean) * scale + shift
            # A 3D convolution over five images equals a 2D convolution over one image with 15 channels.
            yield name, (weights.flatten(1, 2) if len(shape) == 5 else weights, bias)
