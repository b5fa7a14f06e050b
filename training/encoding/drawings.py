"""What the landmark guider sees of a sample: its landmarks, drawn on black. ``faceloom encode`` and training both use it."""

from collections.abc import Mapping
from typing import Any

import numpy as np

from faceloom.landmarks._travel import add_head_translation
from faceloom.landmarks.backend import Backend
from faceloom.landmarks.drawing import draw_clip
from faceloom.landmarks.landmarker import Box
from faceloom.landmarks.record import LandmarkRecord, to_crop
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


def _list_landmark_fields(backend: str) -> list[str]:
    return [name for name in LANDMARK_FIELDS if backend == "smirk" or not name.startswith("smirk")]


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
    return _draw_points(_place_points(fields, backend, config), fields, config, layout)


def _place_points(
    fields: Mapping[str, Any], backend: Backend, config: RenderConfig, driver: LandmarkRecord | None = None
) -> np.ndarray:
    """The points to draw [T, 478, 2], in px of the crop. With a ``driver``, the sample's face moves as that one does."""
    meta = fields["meta.json"]
    if meta["landmark_backend"] != backend.name:
        raise ValueError(f"landmarks recorded for {meta['landmark_backend']}, the dataset's config says {backend.name}")
    record = record_of(fields)
    frame = _get_reference_frame(meta, config)
    if driver is None and config._has_head_translation:
        return _move_into_crop(backend.own(record), meta)
    points_px = _move_into_crop(backend.onto(driver or record, record.frames(slice(frame, frame + 1))), meta)
    if driver is not None and config._has_head_translation:
        left, right = meta["valid_x0x1"]
        add_head_translation(points_px, driver, np.arange(len(driver)), backend, Box(left, 0, right, HEIGHT))
    return points_px


def _draw_points(points_px: np.ndarray, fields: Mapping[str, Any], config: RenderConfig, layout: Layout) -> np.ndarray:
    drawn = draw_clip(points_px[np.arange(FRAMES).clip(max=len(points_px) - 1)], HEIGHT, WIDTH, config.style)
    if layout == "ref1+48":
        meta = fields["meta.json"]
        reference = record_of(fields).points[[_get_reference_frame(meta, config)]]
        drawn[:1] = draw_clip(_move_into_crop(reference, meta), HEIGHT, WIDTH, REFERENCE_STYLE)
    return drawn


def _move_into_crop(normalised: np.ndarray, meta: Mapping[str, Any]) -> np.ndarray:
    return to_crop(normalised, meta["source_wh"], meta["crop_xywh"], (WIDTH, HEIGHT))
