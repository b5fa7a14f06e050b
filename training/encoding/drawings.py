"""Draw a sample's facial landmarks on black, which is the input of the landmark guider.

Both ``faceloom encode`` and training draw with this module. The backend turns the stored landmarks into the points to
draw.

The *mode* says where the face is drawn. ``self`` and ``first`` draw it where it is in each frame, so the head moves
across the frame. ``relative`` and ``animate`` retarget its motion onto the reference, whose head position and size are
kept. The reference is frame 0 in ``first`` and ``animate``, and otherwise the frame that curation chose.
"""

from collections.abc import Mapping
from typing import Any

import numpy as np

from faceloom.landmarks.backend import Backend
from faceloom.landmarks.drawing import draw_clip
from faceloom.landmarks.landmarker import Box
from faceloom.landmarks.record import LandmarkRecord, to_crop
from faceloom.landmarks.retargeting.travel import add_head_translation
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
"""The sample fields from which drawings are made. SMIRK's fields exist only if SMIRK is the backend."""

REFERENCE_STYLE = "a1_2d"
"""The style in which SkyReels-A1's inference draws the landmarks of the reference, whatever the style of the other frames."""


def list_landmark_fields(backend: str) -> list[str]:
    """Return those of :data:`LANDMARK_FIELDS` that a dataset with the given landmark backend has."""
    return [name for name in LANDMARK_FIELDS if backend == "smirk" or not name.startswith("smirk")]


def get_reference_frame(meta: Mapping[str, Any], config: RenderConfig) -> int:
    """Return the index of the sample's reference frame: 0 in the modes ``first`` and ``animate``, and otherwise the
    stored one.
    """
    return 0 if config.starts_at_reference else int(meta["reference_frame"])


def draw_landmarks(
    fields: Mapping[str, Any], backend: Backend, config: RenderConfig, layout: Layout = "contiguous49"
) -> np.ndarray:
    """Draw the landmarks of a sample in its crop, and return uint8 RGB frames ``[49, 480, 720, 3]``.

    Padding frames, which only repeat the sample's last frame, also repeat its drawing. They do not affect what the mode
    ``relative`` learns about the face.

    Args:
        fields: The sample's decoded :data:`LANDMARK_FIELDS`.
        layout: With ``ref1+48``, the first drawing shows the landmarks that MediaPipe found in the reference frame, in
            :data:`REFERENCE_STYLE`.

    Raises:
        ValueError: If the sample was recorded for another backend.
    """
    return draw_points(place_points(fields, backend, config), fields, config, layout)


def place_points(
    fields: Mapping[str, Any], backend: Backend, config: RenderConfig, driver: LandmarkRecord | None = None
) -> np.ndarray:
    """Return the landmarks to draw, ``[T, 478, 2]``, in pixels of the sample's crop.

    Args:
        driver: The landmarks of another sample, whose motion is retargeted onto the sample's reference face. By
            default, the sample's own motion is used.

    Raises:
        ValueError: If the sample was recorded for another backend.
    """
    meta = fields["meta.json"]
    if meta["landmark_backend"] != backend.name:
        raise ValueError(f"landmarks recorded for {meta['landmark_backend']}, the dataset's config says {backend.name}")
    record = record_of(fields)
    reference_frame = get_reference_frame(meta, config)

    # ``has_head_translation`` is true in the modes ``self`` and ``first``. ``own`` returns the landmarks as they were
    # recorded, and ``onto`` those of the reference face with the driving expression and head rotation.
    if driver is None and config.has_head_translation:
        return move_into_crop(backend.own(record), meta)
    points_px = move_into_crop(
        backend.onto(driver or record, record.frames(slice(reference_frame, reference_frame + 1))), meta
    )

    # Retargeting drops the driving head's translation and size, so add these again. ``valid_x0x1`` are the columns of
    # the crop that hold content, without the black bars.
    if driver is not None and config.has_head_translation:
        left, right = meta["valid_x0x1"]
        add_head_translation(points_px, driver, np.arange(len(driver)), backend, Box(left, 0, right, HEIGHT))
    return points_px


def draw_points(points_px: np.ndarray, fields: Mapping[str, Any], config: RenderConfig, layout: Layout) -> np.ndarray:
    """Draw landmarks ``[T, 478, 2]``, in pixels of the crop, as uint8 RGB frames ``[49, 480, 720, 3]``.

    A shorter sample is padded with its last frame. In the layout ``ref1+48``, the first drawing is replaced by that of
    the sample's reference frame.
    """
    drawings = draw_clip(points_px[np.arange(FRAMES).clip(max=len(points_px) - 1)], HEIGHT, WIDTH, config.style)
    if layout == "ref1+48":
        meta = fields["meta.json"]
        reference_points = record_of(fields).points[[get_reference_frame(meta, config)]]
        drawings[:1] = draw_clip(move_into_crop(reference_points, meta), HEIGHT, WIDTH, REFERENCE_STYLE)
    return drawings


def move_into_crop(normalised: np.ndarray, meta: Mapping[str, Any]) -> np.ndarray:
    """Convert landmarks from normalised coordinates of the source frame to pixels of the sample's crop."""
    return to_crop(normalised, meta["source_wh"], meta["crop_xywh"], (WIDTH, HEIGHT))
