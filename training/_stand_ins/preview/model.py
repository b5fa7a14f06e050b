"""The preview's model. It turns the views of drawings into the changes of the portrait's view.

A change has four channels: where a pixel comes from, as x and y in px of the view, and how much of it is covered by the
dark of the mouth and by teeth. Colours range from -1 to 1.
"""

from collections.abc import Sequence
from typing import Any

import numpy as np
import torch
from diffusers.models.embeddings import get_3d_rotary_pos_embed
from torch import Tensor, nn
from torch.nn import functional

from faceloom.training._stand_ins.preview.moving import MOUTH_COLOURS, move_portrait
from faceloom.training._stand_ins.preview.views import (
    VIEW_SIZE,
    DrawnFace,
    crop_face_view,
    draw_face_view,
    find_drawn_face,
)
from faceloom.training.encoding.latents import CHANNELS
from faceloom.training.encoding.pixels import QUARTER, _decode_quarters, _encode_frames

VIEWS_PER_SAMPLE = 4
"""The frames of a sample that a step takes. The first is the portrait."""
SHAPE = (VIEWS_PER_SAMPLE, CHANNELS, VIEW_SIZE[0] // 2, VIEW_SIZE[1] // 2)
"""Their views as latents: a cell holds 2×2 px of red, green, blue and a channel of zeros."""
_STIFFNESS = 0.15
"""With twice as much, the mouth opens less than half as far."""


def _fade(top: int, bottom: int, left: int, right: int) -> Tensor:
    """A mask of a view that rises from 0 at these edges to 1 within 6 px."""
    y = torch.arange(VIEW_SIZE[0])[:, None]
    x = torch.arange(VIEW_SIZE[1])
    return ((y - top).minimum(bottom - y) / 6).clamp(0, 1) * ((x - left).minimum(right - x) / 6).clamp(0, 1)


_FACE = _fade(0, 63, 0, 47)
_MOUTH = _fade(30, 60, 8, 39)
_REACH = torch.stack([_FACE, 2 * _FACE, _MOUTH, _MOUTH])
"""What the networks' outputs are multiplied with: where each channel may act, and in which unit."""


def pack_views(views: Tensor) -> Tensor:
    """Pictures [..., 3, *SIZE] → latents [..., 16, h, w]."""
    return functional.pixel_unshuffle(functional.pad(views, (0, 0, 0, 0, 0, 1)), 2)


class PreviewModel(nn.Module):
    """Stands in for ``PortraitModel``. It is a regression: its schedule leaves only noise, which it ignores.

    The transformer sees one frame at a time, with the portrait's drawing in place of the noise. ``face`` is not used.
    """

    latent_shape = SHAPE
    _drawing_shape = (VIEWS_PER_SAMPLE, *VIEW_SIZE)

    def __init__(self, transformer: Any, face: nn.Module, guider: nn.Module) -> None:
        super().__init__()
        self.transformer = transformer
        self.face = face
        self.guider = guider

    def forward(
        self,
        noisy: Tensor,
        timestep: Tensor,  # noqa: ARG002
        reference: Tensor,
        face_tokens: Tensor,  # noqa: ARG002
        landmarks: Tensor | None = None,
        renders: Tensor | None = None,
        drop_landmarks: Tensor | None = None,  # noqa: ARG002
    ) -> Tensor:
        """The velocity for views of :data:`SHAPE`. Whole samples, as validation gives them, get no gradient."""
        if landmarks is None:
            assert renders is not None
            if noisy.shape[1:] != SHAPE:
                return -torch.cat([*map(self._animate_sample, reference, renders)]).to(noisy)
            landmarks = self.landmark_latents(renders)
        changes = self._predict(landmarks, reference[:, 0]).flatten(0, 1)
        portraits = functional.pixel_shuffle(reference[:, 0].float(), 2)[:, :3].repeat_interleave(
            VIEWS_PER_SAMPLE, dim=0
        )
        views = torch.cat([_apply_view_changes(portraits, changes), _measure_roughness(changes[:, :2])], dim=1)
        return -functional.pixel_unshuffle(views, 2).view_as(noisy)

    def landmark_latents(self, renders: Tensor) -> Tensor:
        """Views of drawings uint8 [B, T, *SIZE, 3] → [B, T, 16, h, w]."""
        latents: Tensor = self.guider(renders.permute(0, 4, 1, 2, 3) / 255)
        return latents.transpose(1, 2)

    def change_face(self, quarters: np.ndarray, own: DrawnFace, faces: Sequence[DrawnFace]) -> np.ndarray:
        """Predict the changes float32 [T, *SIZE, 4] that give a portrait the expressions of T drawn ``faces``.

        ``quarters`` uint8 [120, 180, 3] is the portrait at the codec's resolution, and ``own`` its drawn face.
        """
        drawings = torch.from_numpy(np.array([draw_face_view(face) for face in (own, *faces)]))
        landmarks = self.landmark_latents(drawings[None].to(self.transformer.device))
        portrait = torch.from_numpy(crop_face_view(quarters / np.float32(128) - 1, own.shrink(QUARTER))).permute(
            2, 0, 1
        )
        changes = self._predict(landmarks, pack_views(portrait)[None].to(landmarks))[0, 1:]
        # A regression hedges with a faint, wide cover, through which closed lips would show.
        covered = changes[:, 2:].sum(dim=1, keepdim=True)
        changes[:, 2:] *= (2.5 * covered - 0.15).clamp(0, 1) / covered.clamp(min=1e-3)
        return changes.permute(0, 2, 3, 1).contiguous().cpu().numpy()

    def _predict(self, landmarks: Tensor, portrait: Tensor) -> Tensor:
        """Encoded drawings [B, T, 16, h, w] and the picture [B, 16, h, w] of the first → changes [B, T, 4, *SIZE]."""
        given = [each.expand_as(landmarks) for each in (landmarks[:, :1], landmarks, portrait[:, None])]
        frames = torch.cat(given, dim=2).flatten(0, 1)[:, None]
        text = frames.new_zeros(len(frames), 1, self.transformer.config.text_embed_dim)
        patches = (SHAPE[2] // 2, SHAPE[3] // 2)
        width = self.transformer.config.attention_head_dim
        rotary = get_3d_rotary_pos_embed(width, ((0, 0), patches), patches, 1, device=frames.device)
        timestep = frames.new_zeros(len(frames))
        (found,) = self.transformer(frames, text, timestep, image_rotary_emb=rotary, return_dict=False)
        found = functional.pixel_shuffle(landmarks + found.view_as(landmarks), 2).float()
        # The portrait's own drawing changes nothing.
        flow, cover = ((found - found[:, :1]) * _REACH.to(found.device)).chunk(2, dim=2)
        # The transformer's patches would show as ripples.
        flow = functional.avg_pool2d(flow.flatten(0, 1), 3, stride=1, padding=1).view_as(flow)
        # Without some gradient below zero, a cover that has vanished would never come back.
        leaky = functional.leaky_relu(cover, 0.1)
        cover = leaky + (cover.clamp(min=0) - leaky).detach()
        return torch.cat([flow, cover / cover.sum(dim=2, keepdim=True).clamp(min=1)], dim=2)

    def _animate_sample(self, reference: Tensor, renders: Tensor) -> Tensor:
        """Latents [F, 16, h, w] that begin with the portrait, and drawings [4F−3, H, W, 3] → latents [1, F, 16, h, w]."""
        (quarters,) = _decode_quarters(reference[:1].transpose(0, 1).float().cpu().numpy())
        portrait = np.rint(128 * quarters + 128).clip(0, 255).astype(np.uint8)
        own, *others = map(find_drawn_face, renders.cpu().numpy())
        frames = [portrait] * len(renders)
        if own is not None:
            faces = [own, *(face or own for face in others)]
            moves = zip(faces, self.change_face(portrait, own, faces), strict=True)
            frames = [move_portrait(portrait, own.shrink(QUARTER), face.shrink(QUARTER), each) for face, each in moves]
        return torch.from_numpy(_encode_frames(np.array(frames), 1)).transpose(0, 1)[None]


def _apply_view_changes(portraits: Tensor, changes: Tensor) -> Tensor:
    """Views [N, 3, *SIZE] with ``changes`` [N, 4, *SIZE], as :func:`move_portrait` applies them, but with gradients."""
    still = functional.affine_grid(torch.eye(2, 3).to(changes)[None], [1, 1, *VIEW_SIZE], align_corners=False)
    grid = still + changes[:, :2].permute(0, 2, 3, 1) * changes.new_tensor([2 / VIEW_SIZE[1], 2 / VIEW_SIZE[0]])
    moved = functional.grid_sample(portraits, grid, "bilinear", "border", align_corners=False)
    cover = changes[:, 2:]
    painted = torch.einsum("nphw,pc->nchw", cover, cover.new_tensor(MOUTH_COLOURS / 128 - 1))
    return moved * (1 - cover.sum(dim=1, keepdim=True)) + painted


def _measure_roughness(flow: Tensor) -> Tensor:
    """[N, 2, *SIZE] → [N, 1, *SIZE], whose square is the total variation of ``flow``.

    It goes into the channel of zeros, so the loss keeps the flow from folding a face to fit a few clips.
    """
    slopes = torch.cat(torch.gradient(flow, dim=(2, 3)), dim=1)
    return _STIFFNESS * (slopes.square().sum(dim=1, keepdim=True) + 0.01) ** 0.25
