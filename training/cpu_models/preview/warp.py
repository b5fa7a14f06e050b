"""The *warp model*, with which ``faceloom demo`` animates a portrait.

The demo's two people are too few for the preview to learn a mouth from. This model therefore moves the mouth by a
geometric warp (:mod:`faceloom.training.cpu_models.preview.lips`), of which training learns only the strength. The
preview's networks move just the eyes and brows.

The warp follows the landmarks about as well after training on drawings that lag behind the frames. Unlike the preview,
this model therefore cannot show whether a dataset teaches lip motion.
"""

from collections.abc import Sequence
from typing import Any

import numpy as np
import torch
from torch import Tensor, nn
from torch.nn import functional

from faceloom.training.cpu_models.preview.guider import PreviewGuider
from faceloom.training.cpu_models.preview.lips import NUM_GAINS, warp_lips
from faceloom.training.cpu_models.preview.model import (
    PreviewModel,
    make_soft_box_mask,
    pack_views,
    unpack_views,
)
from faceloom.training.cpu_models.preview.views import VIEW_SIZE, DrawnFace

_EYE_MASK = make_soft_box_mask(0, 28, 2, 45)
"""The weights that confine the networks' flow to the eyes and brows."""
_EYE_SMOOTHING_PX = 7
"""The width over which that flow is averaged, so that lids and brows move as a whole instead of rippling."""
_MAX_EYE_RISE_PX = 0.5
"""The largest distance by which lids and brows move up. More would stretch the iris, whereas closing an eye hides it."""
_GAIN_SCALE = 4
"""The gains are stored divided by this, so that about 100 steps at the preview's learning rate bring them to 1."""
_ANIMATED_ROWS = 80
"""The height of the warped area when animating, in pixels of a view. It reaches below the chin."""
_ANIMATED_UPSCALE = 4
"""The factor by which the warp is finer than a view when animating, which keeps the edges of the lips sharp."""


class WarpGuider(PreviewGuider):
    """The preview's guider, which here also stores the gains of the mouth warp. They start at zero."""

    def __init__(self, channels: int) -> None:
        super().__init__(channels)
        self.lip_gains = nn.Parameter(torch.zeros(NUM_GAINS))


class WarpModel(PreviewModel):
    """A model that is trained and exported like the preview, but moves the mouth by a geometric warp."""

    def change_views(self, landmarks: Tensor, renders: Tensor | None, portrait: Tensor) -> tuple[Tensor, Tensor]:
        """Return the changes of the views in training, and the flow of the eyes, which is the only one to penalise."""
        eye_changes = self._predict_eye_changes(landmarks, portrait)
        if renders is None:  # `train --plan` counts the operations without drawings.
            renders = landmarks.new_zeros(*landmarks.shape[:2], *VIEW_SIZE, 3, dtype=torch.uint8)
        return eye_changes + warp_lips(renders, unpack_views(portrait), self._gains), eye_changes[:, :, :2]

    def change_face(self, quarters: np.ndarray, own: DrawnFace, faces: Sequence[DrawnFace]) -> np.ndarray:
        """Return the changes, float32 ``[T, 320, 192, 4]``, that give a portrait the expressions of ``T`` drawn faces.

        The arguments are those of :meth:`PreviewModel.change_face`.
        """
        drawings, portrait = self.make_views(quarters, own, faces)
        landmarks = self.landmark_latents(drawings)
        eye_changes = self._predict_eye_changes(landmarks, pack_views(portrait).to(landmarks))[0, 1:]
        changes = warp_lips(drawings, portrait, self._gains, _ANIMATED_ROWS, _ANIMATED_UPSCALE)[0, 1:]
        eye_flow = functional.interpolate(eye_changes[:, :2], scale_factor=_ANIMATED_UPSCALE, mode="bilinear")
        changes[:, :2, : _ANIMATED_UPSCALE * VIEW_SIZE[0]] += eye_flow
        return changes.permute(0, 2, 3, 1).contiguous().cpu().numpy()

    @property
    def _gains(self) -> Tensor:
        """The learned strengths of the mouth warp, float32 ``[4]``. At 1, the lips move all the way."""
        return _GAIN_SCALE * self.guider.get_parameter("lip_gains").float()

    def _predict_eye_changes(self, landmarks: Tensor, portrait: Tensor) -> Tensor:
        """Predict the preview's changes ``[B, T, 4, *VIEW_SIZE]``, and keep only the vertical flow around the eyes."""
        flow_y = self.predict_changes(landmarks, portrait)[:, :, 1]
        flow_y = functional.avg_pool2d(flow_y, (1, _EYE_SMOOTHING_PX), stride=1, padding=(0, _EYE_SMOOTHING_PX // 2))

        # The flow points to a pixel's source, so a positive value moves the face up.
        flow_y = torch.where(flow_y > 0, _MAX_EYE_RISE_PX * torch.tanh(flow_y / _MAX_EYE_RISE_PX), flow_y)
        zeros = torch.zeros_like(flow_y)
        return torch.stack([zeros, flow_y * _EYE_MASK.to(flow_y.device), zeros, zeros], dim=2)


def assemble_preview(transformer: Any, face: nn.Module, guider: nn.Module) -> PreviewModel:
    """Combine the components of a small model into the warp model or the preview, whichever the guider belongs to."""
    model_class = WarpModel if isinstance(guider, WarpGuider) else PreviewModel
    return model_class(transformer, face, guider)
