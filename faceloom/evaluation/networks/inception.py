"""Compute features of faces with torchvision's Inception v3: the 2048 activations before its classifier.

Szegedy et al., *Rethinking the Inception Architecture for Computer Vision* (2016).
"""

from collections.abc import Sequence

import numpy as np
import torch
from numpy.typing import NDArray
from PIL import Image
from torch import Tensor, nn
from torchvision.models import inception_v3

from faceloom.array_types import Frame
from faceloom.evaluation.networks.checkpoints import load_into
from faceloom.host.gpu.device import repeatable_inference
from faceloom.storage.location import AnyPath, location

_SIDE_PX = 299
_IMAGENET_MEAN = torch.tensor([0.485, 0.456, 0.406])
_IMAGENET_STD = torch.tensor([0.229, 0.224, 0.225])
_BATCH_SIZE = 16


class Inception:
    """A feature extractor with the weights in ``file``. Creating it raises :class:`UserError` if they are not Inception
    v3's.
    """

    def __init__(self, file: AnyPath, device: torch.device) -> None:
        self._device = device
        # torchvision sets transform_input for its own weights: the model then undoes ImageNet's normalisation itself.
        model = inception_v3(weights=None, aux_logits=False, transform_input=True, init_weights=False)
        # Only training needs the auxiliary classifier, and timm's copy lacks it.
        model = load_into(model, location(file), lambda name: name.startswith("AuxLogits."))
        model.fc = nn.Identity()
        self._model = model.to(device).eval()

    def features(self, faces: Sequence[Frame], normalised: bool) -> NDArray[np.float32]:
        """Return the features ``[N, 2048]`` of some faces.

        Args:
            faces: Images, uint8 RGB ``[H, W, 3]``. They are resized to 299×299 px.
            normalised: Apply ImageNet's mean and standard deviation, as the model expects. SkyReels-A1's script does not.
        """
        feature_batches = [np.empty((0, 2048), np.float32)]
        for start in range(0, len(faces), _BATCH_SIZE):
            pixels = torch.stack([self._preprocess(face, normalised) for face in faces[start : start + _BATCH_SIZE]])
            with repeatable_inference():
                feature_batches.append(self._model(pixels.to(self._device)).cpu().numpy())
        return np.concatenate(feature_batches)

    @staticmethod
    def _preprocess(face: Frame, normalised: bool) -> Tensor:
        """Resize a face to a tensor ``[3, 299, 299]`` with values from 0 to 1, and optionally apply ImageNet's
        normalisation.
        """
        resized = Image.fromarray(face).resize((_SIDE_PX, _SIDE_PX), Image.Resampling.BILINEAR)
        pixels = torch.from_numpy(np.array(resized, np.float32) / 255)
        return ((pixels - _IMAGENET_MEAN) / _IMAGENET_STD if normalised else pixels).permute(2, 0, 1)
