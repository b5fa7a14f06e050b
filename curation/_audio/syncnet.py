"""SyncNet (Chung and Zisserman, 2016) compares lips with sound, with weights that the user supplies.

It is computed as in the authors' ``syncnet_python``, so that confidences mean what they mean elsewhere.
"""

from collections.abc import Iterable, Iterator
from pathlib import Path

import numpy as np
import torch
import torch.nn.functional as F  # noqa: N812 - its usual name
from torch import Tensor

from faceloom.curation._audio.lip_sync import Delay
from faceloom.curation._audio.speech import SOUND_RATE
from faceloom.curation._audio.syncnet_input import PICTURES_PER_S, cepstrum
from faceloom.errors import UserError
from faceloom.weights._state_dicts import load_state_dict

_SEEN, _HEARD = 5, 20  # pictures, and pieces of sound, that are compared with each other: 0.2 s
_HEARD_PER_PICTURE = 4
_MOST_SHIFT = 15  # pictures
_AT_ONCE = 16

# Each convolution: its place in the file, shape, stride and padding. Then size, stride and padding of the pooling after it.
_Pooling = tuple[int, int | tuple[int, int], int] | None
_Layer = tuple[int, tuple[int, ...], int, int, _Pooling]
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


class SyncNet:
    """The network, on the CPU. Raises :class:`UserError` if ``file`` does not hold its weights."""

    def __init__(self, file: Path) -> None:
        try:
            stored = load_state_dict(file)
            self._weights = dict(_merged(stored))
        except (
            Exception
        ) as error:  # torch.load passes on its readers' errors: RuntimeError, EOFError, UnpicklingError, ...
            reason = str(error).split("\n")[0] or type(error).__name__
            raise UserError(
                f"sound.syncnet: {file} does not hold SyncNet's weights ({reason}); supply syncnet_v2.model as published"
            ) from None

    @torch.inference_mode()
    def delay(self, faces: Iterable[np.ndarray], sound: np.ndarray) -> Delay:
        """The delay between lips and sound, in steps of 40 ms, and as its ``gain`` SyncNet's confidence.

        ``faces`` come from :func:`faceloom.curation._audio.syncnet_input.face_picture`, 25 a second. ``sound[N]`` has 16 kHz
        and begins with the first of them.
        """
        heard = torch.from_numpy(cepstrum(sound)).unfold(0, _HEARD, _HEARD_PER_PICTURE)[:, None]
        seen = [self._embedded("lip", groups) for groups in _groups(faces)]
        # As the authors do, the last groups are left out.
        count = min(sum(map(len, seen)), len(sound) * PICTURES_PER_S // SOUND_RATE - _SEEN)
        return closest(torch.cat(seen)[:count].numpy(), self._embedded("aud", heard[:count]).numpy())

    def _embedded(self, part: str, values: Tensor) -> Tensor:
        """The embeddings ``[N, 1024]`` of ``values[N, C, H, W]``."""
        for place, _, stride, padding, pooling in _LAYERS[part]:
            weights, bias = self._weights[f"netcnn{part}.{place}"]
            values = F.conv2d(values, weights, bias, stride, padding).relu_()
            if pooling is not None:
                values = F.max_pool2d(values, *pooling)
        hidden = F.linear(values.flatten(1), *self._weights[f"netfc{part}.0"]).relu_()
        return F.linear(hidden, *self._weights[f"netfc{part}.3"])


def _groups(faces: Iterable[np.ndarray]) -> Iterator[Tensor]:
    """Every five consecutive ``faces``, as float32 ``[N, 15, 224, 224]``."""
    waiting: list[np.ndarray] = []
    for face in faces:
        waiting.append(face)
        if len(waiting) == _AT_ONCE + _SEEN - 1:
            yield _grouped(waiting)
            waiting = waiting[_AT_ONCE:]
    if len(waiting) >= _SEEN:
        yield _grouped(waiting)


def _grouped(faces: list[np.ndarray]) -> Tensor:
    pictures = torch.from_numpy(np.stack(faces)).permute(0, 3, 1, 2).float()
    return (
        pictures.unfold(0, _SEEN, 1).permute(0, 1, 4, 2, 3).flatten(1, 2)
    )  # colours, then pictures, as in the weights


def closest(seen: np.ndarray, heard: np.ndarray) -> Delay:
    """The delay with the smallest mean distance between the embeddings ``[N, D]``, and how far the median is above that."""
    # Beyond its ends, the sound counts as 0. That is odd, but confidences are usually computed so.
    padded = np.pad(heard, ((_MOST_SHIFT, _MOST_SHIFT), (0, 0)))
    shifted = (padded[shift : shift + len(seen)] for shift in range(2 * _MOST_SHIFT + 1))
    distances = [float(np.linalg.norm(seen - sound, axis=1).mean()) for sound in shifted]
    best = int(np.argmin(distances))
    return Delay((_MOST_SHIFT - best) * 1000 / PICTURES_PER_S, float(np.median(distances)) - distances[best])


def _merged(stored: dict[str, Tensor]) -> Iterator[tuple[str, tuple[Tensor, Tensor]]]:
    """The weights and bias of each layer by its name, with the normalisation after it. Raises :class:`ValueError`."""

    def tensor(name: str, *shape: int) -> Tensor:
        found = stored.get(name) if isinstance(stored, dict) else None
        if not isinstance(found, Tensor) or found.shape != shape or not found.isfinite().all():
            raise ValueError(f"it has no {name} with {list(shape)} finite numbers")
        return found.float()

    for part, layers in _LAYERS.items():
        shapes = {f"netcnn{part}.{place}": shape for place, shape, *_ in layers}
        for name, shape in {**shapes, f"netfc{part}.0": (512, 512), f"netfc{part}.3": (1024, 512)}.items():
            weights = tensor(f"{name}.weight", *shape)
            bias = tensor(f"{name}.bias", shape[0])
            if shape[0] != 1024:
                before, place = name.rsplit(".", 1)
                normalisation = (
                    tensor(f"{before}.{int(place) + 1}.{value}", shape[0])
                    for value in ("weight", "bias", "running_mean", "running_var")
                )
                scale, shift, mean, variance = normalisation
                scale = scale / (variance + 1e-5).sqrt()
                weights = weights * scale.view(-1, *[1] * (len(shape) - 1))
                bias = (bias - mean) * scale + shift
            # Five pictures at a time are the same as 15 colours of one.
            yield name, (weights.flatten(1, 2) if len(shape) == 5 else weights, bias)
