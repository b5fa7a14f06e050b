"""The model of the preview, which predicts how the portrait's face must change to match each landmark drawing.

Views have ``VIEW_SIZE`` pixels, and their colours range from -1 to 1.

The latents of a view are just its pixels, packed 2×2. Whole samples instead have the latents of the codec ``pixels``,
which decode to one colour per *quarter* of 4×4 px.

A :class:`DrawnFace` says where a view lies in a drawing; ``shrink`` adapts it to a smaller image.
"""

from collections.abc import Sequence
from typing import Any

import numpy as np
import torch
from diffusers.models.embeddings import get_3d_rotary_pos_embed
from torch import Tensor, nn
from torch.nn import functional

from faceloom.training.cpu_models.preview.head_motion import MOUTH_COLOURS, move_portrait
from faceloom.training.cpu_models.preview.views import (
    VIEW_SIZE,
    DrawnFace,
    crop_face_view,
    draw_face_view,
    find_drawn_face,
)
from faceloom.training.encoding.latents import CHANNELS
from faceloom.training.encoding.pixels import QUARTER, decode_quarters, encode_frames

VIEWS_PER_SAMPLE = 4
"""The number of frames of a sample that a training step uses. The first serves as the portrait."""
SHAPE = (VIEWS_PER_SAMPLE, CHANNELS, VIEW_SIZE[0] // 2, VIEW_SIZE[1] // 2)
"""The shape of a sample's views as latents. Each position holds 2×2 px of red, green, blue and a channel of zeros."""
_STIFFNESS = 0.15
"""The weight of the flow's roughness penalty. With twice this value, the mouth opens less than half as far."""


def make_soft_box_mask(top: int, bottom: int, left: int, right: int) -> Tensor:
    """Return a mask of the size of a view that is 0 at the given edges, and rises to 1 within 6 px inside them."""
    y = torch.arange(VIEW_SIZE[0])[:, None]
    x = torch.arange(VIEW_SIZE[1])
    return ((y - top).minimum(bottom - y) / 6).clamp(0, 1) * ((x - left).minimum(right - x) / 6).clamp(0, 1)


_FACE_MASK = make_soft_box_mask(0, 63, 0, 47)
_MOUTH_MASK = make_soft_box_mask(30, 60, 8, 39)
_OUTPUT_SCALE = torch.stack([_FACE_MASK, 2 * _FACE_MASK, _MOUTH_MASK, _MOUTH_MASK])
"""The factors for the four output channels, ``[4, *VIEW_SIZE]``. They confine the flow (x and y) to the face and the
two covers to the mouth, and double the vertical flow.
"""


def pack_views(views: Tensor) -> Tensor:
    """Pack images ``[..., 3, *VIEW_SIZE]`` into latents ``[..., 16, h, w]``, by adding a channel of zeros and
    unshuffling 2×2 px.
    """
    return functional.pixel_unshuffle(functional.pad(views, (0, 0, 0, 0, 0, 1)), 2)


def unpack_views(latents: Tensor) -> Tensor:
    """Unpack latents ``[B, 16, h, w]`` into float32 images ``[B, 3, *VIEW_SIZE]``. This reverses :func:`pack_views`."""
    return functional.pixel_shuffle(latents.float(), 2)[:, :3]


class PreviewModel(nn.Module):
    """A small regression model with the interface of ``PortraitModel``.

    It is trained with so large a ``snr_shift`` that the noisy latents are practically pure noise at every timestep. It
    therefore ignores them, and predicts the frames directly. The transformer sees one frame at a time, with the
    portrait's drawing in place of the noisy latents. The face projector ``face`` is not used.

    ``PortraitModel`` is the large diffusion model. Sharing its interface lets the same code train and export both. That
    code reads the sizes of the inputs from ``latent_shape`` and ``drawing_shape``.
    """

    latent_shape = SHAPE
    drawing_shape = (VIEWS_PER_SAMPLE, *VIEW_SIZE)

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
        """Predict the velocity, which for pure noise is the negated latents of the animated frames.

        In training, the inputs are views with the shape :data:`SHAPE`. Validation passes whole samples, which get no
        gradient. The values of ``noisy`` are ignored, as are the timestep, the face tokens and ``drop_landmarks``.

        Args:
            reference: Latents ``[B, T, 16, h, w]`` whose first frame is the portrait.
            landmarks: The encoded drawings, ``[B, T, 16, h, w]``, or None to encode ``renders``.
            renders: The drawings themselves, uint8 ``[B, frames, H, W, 3]``.
        """
        if landmarks is None:
            assert renders is not None
            if noisy.shape[1:] != SHAPE:
                return -torch.cat([*map(self._animate_sample, reference, renders, strict=False)]).to(noisy)
            landmarks = self.landmark_latents(renders)
        changes, flow = self.change_views(landmarks, renders, reference[:, 0])
        portraits = unpack_views(reference[:, 0]).repeat_interleave(VIEWS_PER_SAMPLE, dim=0)
        images = _apply_view_changes(portraits, changes.flatten(0, 1))

        # The target's fourth channel is zero, so putting the flow's roughness there makes the ordinary loss penalise
        # it.
        views = torch.cat([images, _measure_roughness(flow.flatten(0, 1))], dim=1)
        return -functional.pixel_unshuffle(views, 2).view_as(noisy)

    def landmark_latents(self, renders: Tensor) -> Tensor:
        """Encode uint8 views of drawings ``[B, T, *VIEW_SIZE, 3]`` into latents ``[B, T, 16, h, w]``."""
        latents: Tensor = self.guider(renders.permute(0, 4, 1, 2, 3) / 255)
        return latents.transpose(1, 2)

    def change_face(self, quarters: np.ndarray, own: DrawnFace, faces: Sequence[DrawnFace]) -> np.ndarray:
        """Predict the changes, float32 ``[T, *VIEW_SIZE, 4]``, that give a portrait the expressions of ``T`` drawn faces.

        Args:
            quarters: The portrait at a quarter of its width and height, uint8 ``[120, 180, 3]``.
            own: The face in the full-size drawing of the portrait.
        """
        drawings, portrait = self.make_views(quarters, own, faces)
        landmarks = self.landmark_latents(drawings)
        changes = self.predict_changes(landmarks, pack_views(portrait).to(landmarks))[0, 1:]
        # Sharpen the cover. A regression hedges with a faint, wide one, through which closed lips would show.
        total_cover = changes[:, 2:].sum(dim=1, keepdim=True)
        changes[:, 2:] *= (2.5 * total_cover - 0.15).clamp(0, 1) / total_cover.clamp(min=1e-3)
        return changes.permute(0, 2, 3, 1).contiguous().cpu().numpy()

    def make_views(self, quarters: np.ndarray, own: DrawnFace, faces: Sequence[DrawnFace]) -> tuple[Tensor, Tensor]:
        """Convert the arguments of :meth:`change_face` to views on the model's device.

        Returns:
            The drawings, uint8 ``[1, 1 + T, *VIEW_SIZE, 3]``, of which the first is the portrait's, and the portrait,
            float32 ``[1, 3, *VIEW_SIZE]``.
        """
        device = self.transformer.device
        drawings = torch.from_numpy(np.array([draw_face_view(face) for face in (own, *faces)]))
        portrait = torch.from_numpy(crop_face_view(quarters / np.float32(128) - 1, own.shrink(QUARTER)))
        return drawings[None].to(device), portrait.permute(2, 0, 1)[None].to(device)

    def change_views(
        self,
        landmarks: Tensor,
        renders: Tensor | None,  # noqa: ARG002
        portrait: Tensor,
    ) -> tuple[Tensor, Tensor]:
        """Return the changes ``[B, T, 4, *VIEW_SIZE]`` of the views in training, and the flow whose roughness is
        penalised.
        """
        changes = self.predict_changes(landmarks, portrait)
        return changes, changes[:, :, :2]

    def predict_changes(self, landmarks: Tensor, portrait: Tensor) -> Tensor:
        """Predict the changes ``[B, T, 4, *VIEW_SIZE]`` of the portrait's view for each drawing.

        Args:
            landmarks: The encoded drawings, ``[B, T, 16, h, w]``. The first is that of the portrait.
            portrait: The portrait's packed view, ``[B, 16, h, w]``.
        """
        # Make each frame a one-frame video of its own, whose channels are the portrait's drawing, the frame's drawing
        # and the portrait. The video transformer also requires text and a timestep, which are zero.
        inputs = [latents.expand_as(landmarks) for latents in (landmarks[:, :1], landmarks, portrait[:, None])]
        frames = torch.cat(inputs, dim=2).flatten(0, 1)[:, None]
        text = frames.new_zeros(len(frames), 1, self.transformer.config.text_embed_dim)
        patch_grid = (SHAPE[2] // 2, SHAPE[3] // 2)
        head_dim = self.transformer.config.attention_head_dim
        rotary = get_3d_rotary_pos_embed(head_dim, ((0, 0), patch_grid), patch_grid, 1, device=frames.device)
        timestep = frames.new_zeros(len(frames))
        (output,) = self.transformer(frames, text, timestep, image_rotary_emb=rotary, return_dict=False)

        # Add the transformer's output to the encoded drawings, and unpack the 16 channels to 4 at the size of a view.
        output = functional.pixel_shuffle(landmarks + output.view_as(landmarks), 2).float()
        # Subtract the output for the portrait's own drawing, so that this drawing changes nothing.
        flow, cover = ((output - output[:, :1]) * _OUTPUT_SCALE.to(output.device)).chunk(2, dim=2)
        # Smooth the flow, because the transformer's patches would show as ripples.
        flow = functional.avg_pool2d(flow.flatten(0, 1), 3, stride=1, padding=1).view_as(flow)
        # Clamp the cover at zero, but let some gradient through. Otherwise a cover that has vanished would never come
        # back.
        leaky = functional.leaky_relu(cover, 0.1)
        cover = leaky + (cover.clamp(min=0) - leaky).detach()

        # Scale the two covers down where they add up to more than the whole pixel.
        return torch.cat([flow, cover / cover.sum(dim=2, keepdim=True).clamp(min=1)], dim=2)

    def _animate_sample(self, reference: Tensor, renders: Tensor) -> Tensor:
        """Animate a whole sample, and return its latents ``[1, F, 16, h, w]`` of the codec ``pixels``.

        If no face is found in the first drawing, the portrait stays still.

        Args:
            reference: Latents ``[F, 16, h, w]`` whose first frame is the portrait.
            renders: The landmark drawings, ``[4F−3, H, W, 3]``.
        """
        (quarters,) = decode_quarters(reference[:1].transpose(0, 1).float().cpu().numpy())
        portrait = np.rint(128 * quarters + 128).clip(0, 255).astype(np.uint8)
        portrait_face, *other_faces = map(find_drawn_face, renders.cpu().numpy())
        frames = [portrait] * len(renders)
        if portrait_face is not None:
            faces = [portrait_face, *(face or portrait_face for face in other_faces)]
            face_changes = zip(faces, self.change_face(portrait, portrait_face, faces), strict=True)
            frames = [
                move_portrait(portrait, portrait_face.shrink(QUARTER), face.shrink(QUARTER), change)
                for face, change in face_changes
            ]
        return torch.from_numpy(encode_frames(np.array(frames), 1)).transpose(0, 1)[None]


def _apply_view_changes(portraits: Tensor, changes: Tensor) -> Tensor:
    """Apply changes ``[N, 4, *VIEW_SIZE]`` to views ``[N, 3, *VIEW_SIZE]``: warp them, and paint the inside of the mouth.

    This is the differentiable counterpart of :func:`move_portrait`, without the head's motion.
    """
    identity_grid = functional.affine_grid(torch.eye(2, 3).to(changes)[None], [1, 1, *VIEW_SIZE], align_corners=False)
    grid = identity_grid + changes[:, :2].permute(0, 2, 3, 1) * changes.new_tensor([2 / VIEW_SIZE[1], 2 / VIEW_SIZE[0]])
    warped = functional.grid_sample(portraits, grid, "bilinear", "border", align_corners=False)
    cover = changes[:, 2:]
    mouth_colours = torch.einsum("nphw,pc->nchw", cover, cover.new_tensor(MOUTH_COLOURS / 128 - 1))
    return warped * (1 - cover.sum(dim=1, keepdim=True)) + mouth_colours


def _measure_roughness(flow: Tensor) -> Tensor:
    """Return a map ``[N, 1, *VIEW_SIZE]`` whose square is proportional to the smoothed total variation of a flow
    ``[N, 2, *VIEW_SIZE]``.

    The map is output in the channel whose target is zero, so the loss keeps the flow from folding a face to fit a few
    samples.
    """
    slopes = torch.cat(torch.gradient(flow, dim=(2, 3)), dim=1)
    return _STIFFNESS * (slopes.square().sum(dim=1, keepdim=True) + 0.01) ** 0.25
