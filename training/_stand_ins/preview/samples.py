"""What the preview learns from: the views of a few frames of a sample, from its stored latents and its drawn landmarks."""

from pathlib import Path

import cv2
import numpy as np
import torch
from torch import Tensor

from faceloom.errors import UserError
from faceloom.host._commands import format_command
from faceloom.landmarks.drawing import draw_clip
from faceloom.landmarks.topology import EYES, LIPS
from faceloom.managing._next_steps import fits_preview
from faceloom.shards.schema import HEIGHT, WIDTH
from faceloom.training._stand_ins.preview.model import SHAPE, VIEWS_PER_SAMPLE, pack_views
from faceloom.training._stand_ins.preview.views import VIEW_SIZE, crop_face_view, draw_face_view, find_drawn_face
from faceloom.training.config import Layout, RenderConfig
from faceloom.training.encoding.latents import STRIDE
from faceloom.training.encoding.pixels import QUARTER, _decode_quarters

_GAPS = np.array([(LIPS[0][0][-1], LIPS[0][1][-1]), *(eye.lids[0] for eye in EYES)])
"""The landmarks above and below the opening of the mouth, and of each eye."""
_FEATURE_WEIGHT = 30
"""What the loss weight gains near the drawn eyes and the inner lower lip."""


def resolve_render_config(root: Path, layer: str, render: RenderConfig, layout: Layout) -> RenderConfig:
    """How the preview draws the landmarks of a ``layer``. Raises :class:`UserError` if they do not lie on its frames."""
    if not fits_preview({"codec": {"codec": "pixels"}, "landmarks": render.model_dump(), "layout": layout}):
        encode = format_command("encode", root, "--config", "preview", "--layer", "latents-preview")
        raise UserError(
            f"the preview cannot read layer {layer!r} of {root} ({render.mode}, {render.style}, {layout}); run: {encode}, "
            "and train with --set data.layer=latents-preview"
        )
    return render.model_copy(update={"mode": "first"})


def make_sample_views(
    latents: Tensor, points_px: np.ndarray, random: np.random.Generator
) -> tuple[Tensor, Tensor, Tensor]:
    """Views of four frames: their latents [16, 4, h, w], drawings uint8 [4, *SIZE, 3] and loss weights [4, h, w].

    The sample has ``latents`` [16, F, 60, 90] and ``points_px`` [T, 478, 2]. Size, tilt, side and light vary at random.
    """
    pictures = np.zeros((VIEWS_PER_SAMPLE, *VIEW_SIZE, 3), np.float32)
    drawings = np.zeros((VIEWS_PER_SAMPLE, *VIEW_SIZE, 3), np.uint8)
    weight = np.zeros((VIEWS_PER_SAMPLE, *SHAPE[2:]), np.float32)
    frames = _choose_frames(points_px, random)
    zoom = np.exp(complex(*random.normal(0, 0.05, 2)))
    shift = complex(*random.normal(0, 1, 2))
    shift += (1 - zoom) * complex(*VIEW_SIZE[::-1]) / 2
    for view, (frame, drawn) in enumerate(zip(frames, draw_clip(points_px[frames], HEIGHT, WIDTH), strict=True)):
        if (face := find_drawn_face(drawn)) is not None:
            face = face._replace(scale=face.scale * zoom, origin=face.origin + face.scale * shift)
            pictures[view] = crop_face_view(_decode_frame(latents, frame), face.shrink(QUARTER))
            drawings[view] = draw_face_view(face)
            lines = cv2.resize(drawings[view, ..., 1] | drawings[0, ..., 1], SHAPE[:1:-1], interpolation=cv2.INTER_AREA)
            near = cv2.GaussianBlur((lines > 8).astype(np.float32), (0, 0), 1)
            weight[view] = (1 + _FEATURE_WEIGHT * near) * drawings[0].any()
    if random.random() < 0.5:
        for each in (pictures, drawings, weight):
            each[:] = each[:, :, ::-1]
    light = np.exp(random.normal(-0.1, 0.2) + random.normal(0, 0.05, 3)).astype(np.float32)
    video = pack_views(torch.from_numpy((pictures + 1) * light - 1).permute(0, 3, 1, 2))
    return video.transpose(0, 1), torch.from_numpy(drawings), torch.from_numpy(weight)


def _choose_frames(points_px: np.ndarray, random: np.random.Generator) -> np.ndarray:
    """Choose a portrait, and other frames that differ from it in mouth or eyes, because blinks are rare."""
    gaps = np.nan_to_num(np.linalg.norm(points_px[:, _GAPS[:, 0]] - points_px[:, _GAPS[:, 1]], axis=2))
    # Most photos show closed lips, whose opening is the hardest to learn.
    portrait = np.argsort(gaps[:, 0])[int(len(gaps) * random.random() ** 3)]
    chances = 1 + np.square((gaps - gaps[portrait]) / (gaps.std(axis=0) + 0.5)).sum(axis=1, dtype=np.float64)
    return np.append(portrait, random.choice(len(gaps), VIEWS_PER_SAMPLE - 1, p=chances / chances.sum()))


def _decode_frame(latents: Tensor, frame: int) -> np.ndarray:
    """One frame of ``latents`` [16, F, h, w] at the codec's resolution, float32 [2h, 2w, 3]."""
    latent, at = divmod(int(frame) + STRIDE - 1, STRIDE)
    channels = np.repeat([at, 4 + at, 8 + at, 12 + at // 2, 14 + at // 2], [4, 4, 4, 2, 2])
    return np.asarray(_decode_quarters(latents[:, latent, None].float().numpy()[channels])[0])
