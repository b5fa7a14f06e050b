"""SMIRK's encoder (Retsinas et al. 2024, §3.1), which predicts the parameters of the FLAME head model from a face image.

The layers have the same names as in the released code (``src/smirk_encoder.py`` of georgeretsi/smirk, MIT), so that its
checkpoint can be loaded.
"""

from collections.abc import Iterable
from pathlib import Path
from typing import Any

import numpy as np
import torch
from numpy.typing import NDArray
from torch import nn

from faceloom.array_types import AnyFloats
from faceloom.errors import UserError
from faceloom.host.gpu.torch_defaults import use_torch_defaults
from faceloom.landmarks.smirk.crop import apply_crop, face_crop
from faceloom.landmarks.smirk.motion import EYELIDS, JAW, PARAMETERS, SHAPE, SmirkMotion
from faceloom.storage.location import AnyPath, location
from faceloom.weights.state_dicts import load_state_dict

_NUM_POSE_AND_CAMERA_PARAMETERS = 6
_PREFIX = "smirk_encoder."
"""The prefix of the encoder's weights in the checkpoint, which also contains SMIRK's generator."""
_BATCH_SIZE = 8
"""The number of crops that are encoded at once. It limits memory to about 0.2 GB."""
_JAW_LIMIT = 0.2
"""How far the jaw may turn sideways, in radians."""


class SmirkEncoder:
    """SMIRK's encoder, loaded from ``checkpoint`` onto ``device``.

    Raises:
        UserError: If timm, which is the extra ``smirk``, is not installed, or the checkpoint is wrong.
    """

    @use_torch_defaults()
    def __init__(self, checkpoint: AnyPath, device: str | torch.device = "cpu") -> None:
        self._device = torch.device(device)
        self._network = _Network()
        _load_weights(self._network, location(checkpoint))
        self._network.to(self._device).eval()

    @use_torch_defaults()
    @torch.inference_mode()
    def encode(
        self,
        frames: Iterable[NDArray[np.uint8]],
        points: AnyFloats,
        found: NDArray[np.bool_],
        *,
        averaged: bool = False,
    ) -> SmirkMotion:
        """Predict the FLAME parameters of a face in every frame of a video.

        Between frames with a face, parameters and crops are interpolated linearly. Before the first and after the last,
        they are repeated.

        Args:
            frames: T RGB images ``[H, W, 3]``.
            points: The landmarks, ``[T, 478, 2 or 3]``, normalised to the images.
            found: Whether each frame has a face, ``[T]``.
            averaged: Downscale large faces by averaging before cropping (:func:`faceloom.landmarks.smirk.crop.apply_crop`).
                This is meant for portraits, because SkyReels-A1's release samples videos without it.

        Raises:
            ValueError: If no frame has a face, or if the three lengths differ.
        """
        if not found.any():
            raise ValueError("no frame has a face; SMIRK needs at least one")
        crops: list[NDArray[np.float64]] = []
        pending_images: list[NDArray[np.uint8]] = []
        parameters = []
        shapes = []

        def encode_pending_images() -> None:
            batch = torch.from_numpy(np.stack(pending_images)).to(self._device)
            pending_images.clear()
            frame_parameters, shape = self._network(batch.permute(0, 3, 1, 2).float() / 255)
            parameters.append(frame_parameters.cpu().numpy())
            shapes.append(shape.cpu().numpy())

        for frame, face_points, has_face in zip(frames, points, found, strict=True):
            if has_face:
                height, width = frame.shape[:2]
                crops.append(face_crop(face_points[:, :2] * [width, height]))
                pending_images.append(apply_crop(frame, crops[-1], averaged=averaged))
            if len(pending_images) == _BATCH_SIZE:
                encode_pending_images()
        if pending_images:
            encode_pending_images()
        return SmirkMotion(
            parameters=_interpolate_to_all_frames(np.concatenate(parameters), found),
            shape=np.median(np.concatenate(shapes), axis=0),
            crop=_interpolate_to_all_frames(np.reshape(crops, (-1, 6)), found).reshape(-1, 2, 3),
        )


class _Regressor(nn.Module):
    """A MobileNetV3 backbone, followed by one linear layer on the mean of its last feature map.

    Args:
        backbone: The name of the backbone in timm.
        head: The name of the linear layer in the released checkpoint.
        outputs: The number of values to predict.
    """

    def __init__(self, backbone: str, head: str, outputs: int) -> None:
        super().__init__()
        try:
            import timm
        except ImportError as error:
            raise UserError(
                f"SMIRK's landmarks need the timm package on every node ({error}); install it with: pip install "
                "'timm>=1.0.15'"
            ) from None
        encoder: Any = timm.create_model(backbone, pretrained=False, features_only=True)
        self.encoder = encoder
        self._head = head
        self.add_module(head, nn.Sequential(nn.Linear(encoder.feature_info.channels()[-1], outputs)))

    def forward(self, pictures: torch.Tensor) -> torch.Tensor:
        """Predict ``[B, outputs]`` values from ``pictures[B, 3, H, W]``."""
        features = self.encoder(pictures)[-1].mean(dim=(2, 3))
        predictions: torch.Tensor = self.get_submodule(self._head)(features)
        return predictions


class _Network(nn.Module):
    """SMIRK's three separate regressors: for head pose and camera, for shape, and for expression."""

    def __init__(self) -> None:
        super().__init__()
        small_backbone = "tf_mobilenetv3_small_minimal_100"
        large_backbone = "tf_mobilenetv3_large_minimal_100"
        self.pose_encoder = _Regressor(small_backbone, "pose_cam_layers", _NUM_POSE_AND_CAMERA_PARAMETERS)
        self.shape_encoder = _Regressor(large_backbone, "shape_layers", SHAPE)
        self.expression_encoder = _Regressor(
            large_backbone, "expression_layers", PARAMETERS - _NUM_POSE_AND_CAMERA_PARAMETERS
        )

    def forward(self, pictures: torch.Tensor) -> tuple[torch.Tensor, torch.Tensor]:
        """Predict the parameters ``[B, 61]`` and shapes ``[B, 300]`` of ``pictures[B, 3, 224, 224]`` (RGB, 0 to 1)."""
        # The order is: head rotation (3), camera (3), expression (50), eyelids (2) and jaw (3, axis-angle). The slices
        # below are views, so clamping them changes ``parameters``.
        parameters = torch.cat([self.pose_encoder(pictures), self.expression_encoder(pictures)], dim=1)
        eyelids = parameters[:, EYELIDS]
        jaw = parameters[:, JAW]
        eyelids.clamp_(0, 1)
        jaw[:, 0].clamp_(min=0)  # The jaw cannot close further than shut.
        jaw[:, 1:].clamp_(-_JAW_LIMIT, _JAW_LIMIT)
        return parameters, self.shape_encoder(pictures)


def _load_weights(network: nn.Module, checkpoint: Path) -> None:
    """Load the encoder's weights into ``network``. Raise :class:`UserError` for an unreadable or wrong checkpoint."""
    try:
        state_dict = load_state_dict(checkpoint)
        weights = {
            name.removeprefix(_PREFIX): tensor for name, tensor in state_dict.items() if name.startswith(_PREFIX)
        }
    except Exception as error:  # torch.load passes on its readers' errors: RuntimeError, EOFError, UnpicklingError, ...
        raise UserError(
            f"{checkpoint} is not a readable checkpoint ({error}); use the original SMIRK_em1.pt"
        ) from error
    try:
        network.load_state_dict(weights)
    except RuntimeError as error:
        raise UserError(
            f"{checkpoint} does not contain SMIRK's encoder; use the original SMIRK_em1.pt. {error}"
        ) from error


def _interpolate_to_all_frames(values: NDArray[np.floating], has_face: NDArray[np.bool_]) -> NDArray[np.float32]:
    """Interpolate ``values[F, K]``, one row per frame in which ``has_face[T]`` is true, to float32 ``[T, K]``."""
    frames = np.arange(len(has_face))
    face_frames = np.flatnonzero(has_face)
    columns = [np.interp(frames, face_frames, column) for column in values.T]
    return np.stack(columns, axis=1).astype(np.float32)
