"""Make the training examples of the preview.

An example consists of the views of a few frames of a sample, and of their landmark drawings. The frames are decoded
from the dataset's layer of latents, which the codec ``pixels`` made. That codec stores a thumbnail video, at a quarter
of the width and height, in the shape of VAE latents.
"""

from pathlib import Path

import cv2
import numpy as np
import torch
from torch import Tensor

from faceloom.errors import UserError
from faceloom.host.messages.advice import Suggestion
from faceloom.landmarks.drawing import draw_clip
from faceloom.landmarks.topology import EYES, INNER_LIP_MIDDLES
from faceloom.shards.schema import HEIGHT, WIDTH
from faceloom.splits.next_steps import fits_preview
from faceloom.training.config import Layout, RenderConfig
from faceloom.training.cpu_models.preview.model import SHAPE, VIEWS_PER_SAMPLE, pack_views
from faceloom.training.cpu_models.preview.views import VIEW_SIZE, crop_face_view, draw_face_view, find_drawn_face
from faceloom.training.encoding.latents import STRIDE
from faceloom.training.encoding.pixels import QUARTER, decode_quarters

_OPENING_LANDMARKS = np.array([INNER_LIP_MIDDLES, *(eye.lids[0] for eye in EYES)])
"""The landmarks above and below the opening of the mouth, and of each eye."""
_FEATURE_WEIGHT = 30
"""The extra loss weight near the drawn eyes and the inner lower lip."""


def resolve_render_config(root: Path, layer: str, render: RenderConfig, layout: Layout) -> RenderConfig:
    """Return the settings with which the preview draws the landmarks of a layer: those of the layer, in the mode
    ``first``.

    That mode draws each frame's face where it is, and takes frame 0 as the reference. The mode ``self`` draws the same,
    whereas the other modes keep the head in one place.

    Args:
        root: The dataset.
        render: The mode and the drawing style with which the layer was encoded.
        layout: Which frames the layer holds. The preview needs ``contiguous49``, the sample's own frames.

    Raises:
        UserError: If the layer's landmarks do not lie on its frames because of their mode or layout, or have the style
            ``fye`` (Follow-Your-Emoji's, which has no nose).
    """
    if not fits_preview({"codec": {"codec": "pixels"}, "landmarks": render.model_dump(), "layout": layout}):
        encode_command = Suggestion.ENCODE_FOR_PREVIEW.format(root)
        raise UserError(
            f"the preview cannot read layer {layer!r} of {root} ({render.mode}, {render.style}, {layout}); "
            f"run: {encode_command}, and train with --set data.layer=latents-preview"
        )
    return render.model_copy(update={"mode": "first"})


def make_sample_views(
    latents: Tensor, points_px: np.ndarray, random: np.random.Generator
) -> tuple[Tensor, Tensor, Tensor]:
    """Choose four frames of a sample and return their views, with random size, tilt, shift, mirroring and colour.

    The first frame serves as the portrait. A frame in which no face is found gets the weight 0, and all do if it is the
    portrait.

    Args:
        latents: The sample's latents, ``[16, F, 60, 90]``.
        points_px: Its landmarks in pixels, ``[T, 478, 2]``.

    Returns:
        The views as latents ``[16, 4, h, w]``, their uint8 drawings ``[4, *VIEW_SIZE, 3]``, and the loss weights
        ``[4, h, w]``.
    """
    images = np.zeros((VIEWS_PER_SAMPLE, *VIEW_SIZE, 3), np.float32)
    drawings = np.zeros((VIEWS_PER_SAMPLE, *VIEW_SIZE, 3), np.uint8)
    weight = np.zeros((VIEWS_PER_SAMPLE, *SHAPE[2:]), np.float32)
    frames = _choose_frames(points_px, random)

    # All views get the same random similarity transform. The complex factor scales and rotates about the centre of the
    # view.
    zoom = np.exp(complex(*random.normal(0, 0.05, 2)))
    shift = complex(*random.normal(0, 1, 2))
    shift += (1 - zoom) * complex(*VIEW_SIZE[::-1]) / 2
    for view_index, (frame, drawing) in enumerate(
        zip(frames, draw_clip(points_px[frames], HEIGHT, WIDTH), strict=True)
    ):
        if (face := find_drawn_face(drawing)) is not None:
            # The point u of a view lies at ``scale`` · u + ``origin`` in the drawing, with points as complex numbers.
            # ``shrink`` adapts that to the thumbnail.
            face = face._replace(scale=face.scale * zoom, origin=face.origin + face.scale * shift)
            images[view_index] = crop_face_view(_decode_frame(latents, frame), face.shrink(QUARTER))
            drawings[view_index] = draw_face_view(face)

            # Channel 1 of a drawn view holds the eyes and the inner lower lip. Take them from both this frame and the
            # portrait, at the size of the latents.
            lines = cv2.resize(
                drawings[view_index, ..., 1] | drawings[0, ..., 1], SHAPE[:1:-1], interpolation=cv2.INTER_AREA
            )
            feature_mask = cv2.GaussianBlur((lines > 8).astype(np.float32), (0, 0), 1)
            weight[view_index] = (1 + _FEATURE_WEIGHT * feature_mask) * drawings[0].any()
    if random.random() < 0.5:
        for array in (images, drawings, weight):
            array[:] = array[:, :, ::-1]

    # Draw one gain for brightness and one for each colour. The images range from -1 to 1, so shift black to 0 before
    # applying them.
    colour_gains = np.exp(random.normal(-0.1, 0.2) + random.normal(0, 0.05, 3)).astype(np.float32)
    video = pack_views(torch.from_numpy((images + 1) * colour_gains - 1).permute(0, 3, 1, 2))
    return video.transpose(0, 1), torch.from_numpy(drawings), torch.from_numpy(weight)


def _choose_frames(points_px: np.ndarray, random: np.random.Generator) -> np.ndarray:
    """Choose the index of a portrait frame at random, followed by those of three frames to predict.

    Frames whose mouth or eyes differ from the portrait's are preferred, because blinks are rare.
    """
    # Measure the gaps of the mouth and of both eyes in px, ``[T, 3]``.
    openings = np.nan_to_num(
        np.linalg.norm(points_px[:, _OPENING_LANDMARKS[:, 0]] - points_px[:, _OPENING_LANDMARKS[:, 1]], axis=2)
    )
    # Prefer closed lips for the portrait: cubing the random number favours the start of the sorted frames. Most photos
    # show them, and their opening is the hardest to learn.
    portrait_frame = np.argsort(openings[:, 0])[int(len(openings) * random.random() ** 3)]
    weights = 1 + np.square((openings - openings[portrait_frame]) / (openings.std(axis=0) + 0.5)).sum(
        axis=1, dtype=np.float64
    )
    return np.append(portrait_frame, random.choice(len(openings), VIEWS_PER_SAMPLE - 1, p=weights / weights.sum()))


def _decode_frame(latents: Tensor, frame: int) -> np.ndarray:
    """Decode one video frame from latents ``[16, F, h, w]`` at the codec's resolution, as float32 ``[2h, 2w, 3]`` in
    [-1, 1].
    """
    # Latent frame 0 holds video frame 0, and each later one holds four frames. Channels 0 to 11 are three colour
    # components with one channel per frame. Channels 12 to 15 are two kinds of detail with one channel per pair of
    # frames.
    latent_index, offset = divmod(int(frame) + STRIDE - 1, STRIDE)

    # Fill all four frames of the latent frame with the channels of the wanted one, so that it decodes to that frame
    # alone.
    channels = np.repeat([offset, 4 + offset, 8 + offset, 12 + offset // 2, 14 + offset // 2], [4, 4, 4, 2, 2])
    return np.asarray(decode_quarters(latents[:, latent_index, None].float().numpy()[channels])[0])
