"""Computes features of faces with torchvision's Inception v3: the 2048 numbers before its classifier.

Szegedy et al., *Rethinking the Inception Architecture for Computer Vision* (2016).
"""

from collections.abc import Sequence

import numpy as np
import torch
from numpy.typing import NDArray
from PIL import Image
from torch import Tensor, nn
from torchvision.models import inception_v3

from faceloom.evaluation.checkpoints import load_into
from faceloom.evaluation.footage import Frame
from faceloom.host.device import repeatable_inference
from faceloom.storage.location import AnyPath, location

_SIDE_PX = 299
_MEAN = torch.tensor([0.485, 0.456, 0.406])
_STD = torch.tensor([0.229, 0.224, 0.225])
_BATCH = 16


class Inception:
    """The network with the weights of ``file``. Raises :class:`UserError` if they are not its weights."""

    def __init__(self, file: AnyPath, device: torch.device) -> None:
        self._device = device
        # torchvision sets transform_input for its own weights: the network then undoes ImageNet's normalisation itself.
        model = inception_v3(weights=None, aux_logits=False, transform_input=True, init_weights=False)
        # Only training needs the auxiliary classifier, and timm's copy lacks it.
        model = load_into(model, location(file), lambda name: name.startswith("AuxLogits."))
        model.fc = nn.Identity()
        self._model = model.to(device).eval()

    def features(self, faces: Sequence[Frame], normalised: bool) -> NDArray[np.float32]:
        """Features ``[N, 2048]`` of faces uint8 RGB ``[H, W, 3]``, which are resized to 299 px.

        ``normalised`` applies ImageNet's mean and deviation, as the network expects. SkyReels-A1's script does not do that.
        """
        made = [np.empty((0, 2048), np.float32)]
        for start in range(0, len(faces), _BATCH):
            pixels = torch.stack([self._preprocess(face, normalised) for face in faces[start : start + _BATCH]])
            with repeatable_inference():
                made.append(self._model(pixels.to(self._device)).cpu().numpy())
        return np.concatenate(made)

    @staticmethod
    def _preprocess(face: Frame, normalised: bool) -> Tensor:
        resized = Image.fromarray(face).resize((_SIDE_PX, _SIDE_PX), Image.Resampling.BILINEAR)
        pixels = torch.from_numpy(np.array(resized, np.float32) / 255)
        return ((pixels - _MEAN) / _STD if normalised else pixels).permute(2, 0, 1)
