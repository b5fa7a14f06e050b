"""What the landmark guider sees of a sample: its landmarks, drawn on black. ``faceloom encode`` and training both use it."""

from collections.abc import Mapping
from typing import Any

import numpy as np

from faceloom.landmarks.backend import Backend
from faceloom.landmarks.drawing import draw_clip
from faceloom.landmarks.record import to_crop
from faceloom.landmarks.stored import record_of
from faceloom.shards.schema import FRAMES, HEIGHT, WIDTH
from faceloom.training.config import Layout, RenderConfig

LANDMARK_FIELDS = (
    "landmarks.u16.npy",
    "blendshapes.npy",
    "pose.npy",
    "smirk.npy",
    "smirk_shape.npy",
    "smirk_crop.npy",
    "meta.json",
)
"""The fields of the base layer that drawings are made from. SMIRK's fields exist only if SMIRK is the backend."""

REFERENCE_STYLE = "a1_2d"
"""The style in which SkyReels-A1's inference draws the landmarks of the reference, whatever the style of the other frames."""


def _get_reference_frame(meta: Mapping[str, Any], config: RenderConfig) -> int:
    """The frame of a sample that stands for the portrait."""
    return 0 if config._starts_at_reference else int(meta["reference_frame"])


def draw_landmarks(
    fields: Mapping[str, Any], backend: Backend, config: RenderConfig, layout: Layout = "contiguous49"
) -> np.ndarray:
    """The landmarks of a sample in its crop, uint8 RGB [49, 480, 720, 3], one drawing for each picture of ``layout``.

    ``fields`` are :data:`LANDMARK_FIELDS`, decoded. Frames that only repeat the clip's last frame also repeat its drawing,
    and do not affect what ``relative`` learns about the face. In the layout ``ref1+48``, the first drawing shows what
    MediaPipe found in the reference frame, in :data:`REFERENCE_STYLE`. Raises ``ValueError`` if the sample was recorded for
    another backend.
    """
    meta = fields["meta.json"]
    if meta["landmark_backend"] != backend.name:
        raise ValueError(f"landmarks recorded for {meta['landmark_backend']}, the dataset's config says {backend.name}")
    record = record_of(fields)
    frame = _get_reference_frame(meta, config)
    reference = record.frames(slice(frame, frame + 1))
    points = backend.own(record) if config.mode in ("self", "first") else backend.onto(record, reference)

    def in_crop(normalised: np.ndarray) -> np.ndarray:
        return to_crop(normalised, meta["source_wh"], meta["crop_xywh"], (WIDTH, HEIGHT))

    drawn = draw_clip(in_crop(points), HEIGHT, WIDTH, config.style)
    drawn = np.concatenate([drawn, np.repeat(drawn[-1:], FRAMES - len(drawn), axis=0)])
    if layout == "ref1+48":
        drawn[:1] = draw_clip(in_crop(reference.points), HEIGHT, WIDTH, REFERENCE_STYLE)
    return drawn
