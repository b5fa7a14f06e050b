"""Reads a portrait and frames it: from a picture to the 480×720 canvas that the model animates, with the face on it."""

from dataclasses import dataclass
from functools import cached_property
from typing import Literal

import cv2
import numpy as np
from numpy.typing import NDArray
from pydantic import Field

from faceloom.config import Section
from faceloom.curation._analyse.photos import find_portrait
from faceloom.curation.crop._crop import CropConfig, CropWindow, choose_window, render_window
from faceloom.curation.face_tokens._face_tokens import align_face
from faceloom.curation.footage.given_files import Picture, naming, read_image
from faceloom.errors import UserError
from faceloom.landmarks.drawing import draw
from faceloom.landmarks.face_reader import FaceReader
from faceloom.landmarks.landmarker import Box, landmark_box
from faceloom.landmarks.record import LandmarkRecord, to_crop
from faceloom.shards.schema import HEIGHT, WIDTH
from faceloom.storage.location import AnyPath, location
from faceloom.training.encoding.drawings import REFERENCE_STYLE

FOREHEAD = 10
CHIN = 152
_MAX_SIDE, _MAX_PIXELS = 4096, 36_864 * 256
"""Limits for a video that players can be expected to decode: H.264 level 5.2."""
_FEATHER_FRACTION = 0.08
"""Width of the seam, where frame and picture are blended, as a share of the window's height."""
_ROOMIER, _FACE_Y = 4 / 3, 0.48
"""How much a window grows for the hair, and how far down it the face's centre lies. By default, 0.83 heights of the face
are then clear above the forehead. Training's crops aim at 0.42, which would take a smaller face than they have."""

Stitch = Literal["auto", "always", "never"]


class PortraitConfig(Section):
    """How a portrait is framed."""

    stitch: Stitch = "auto"
    """``never``: the model sees the image as SkyReels-A1's inference frames it, with a centre crop or black side bars,
    and its output is the result. ``always``: the model sees a crop around the face, and its output is blended back into
    the image. ``auto``: like ``always`` if the face would be small or cut off with ``never``; otherwise the model sees
    the image's whole height."""
    stitch_below: float = Field(0.25, gt=0, le=1)
    """Face height over frame height below which ``auto`` acts like ``always``; training frames have 0.25 to 0.55."""
    window_share: float = Field(0.4, gt=0, le=0.65)
    """Height of the face as a share of the height of the crop around it, before ``keep_look`` enlarges that."""
    min_face_px: float = Field(32.0, gt=0)
    """Minimum height of the face in the image, in px."""
    keep_look: bool = Field(True, exclude_if=lambda wanted: not wanted)
    """Whether ``auto`` keeps the image's shape, a crop is a third larger to clear the hair, and colours are matched along
    its seam. A batch that has begun keeps its choice."""


@dataclass(frozen=True, eq=False)
class Portrait:
    """A picture with one face, and the part of it that the model animates."""

    picture: Picture
    """uint8 RGB [H, W, 3], both sides even."""
    record: LandmarkRecord
    """The face: a record of one frame, normalised to ``picture``."""
    window: CropWindow
    """The part of ``picture`` that the canvas shows."""
    stitched: bool
    """Whether the model's frames are put back into ``picture``."""
    notes: tuple[str, ...]
    """Remarks about the picture, for the user."""
    _keeps_look: bool = False

    @cached_property
    def canvas(self) -> NDArray[np.uint8]:
        """The portrait in the model's frame, uint8 RGB [480, 720, 3]."""
        # Copied, because Pillow's result is read-only, which torch warns about.
        return np.array(render_window(self.picture, self.window))

    @cached_property
    def face(self) -> NDArray[np.uint8]:
        """The aligned face, uint8 RGB [512, 512, 3], cut from the canvas as in training and in the release."""
        return align_face(self.canvas, self.in_canvas(self.record.points[0, :, :2]))

    @cached_property
    def reference_drawing(self) -> NDArray[np.uint8]:
        """The portrait's own landmarks on its canvas, uint8 RGB [480, 720, 3], in the style of reference frames."""
        return draw(self.in_canvas(self.record.points[0, :, :2]), HEIGHT, WIDTH, REFERENCE_STYLE)

    @property
    def box(self) -> Box:
        """The face in px of ``picture``."""
        return landmark_box(self.record.points[0], self.record.width, self.record.height)

    @property
    def _seams(self) -> tuple[bool, bool, bool, bool]:
        """Whether the picture goes on beyond the window's left, top, right and bottom."""
        window = self.window
        (height, width) = self.picture.shape[:2]
        return window.x > 0, window.y > 0, window.x + window.w < width, window.y + window.h < height

    @property
    def _face_bounds(self) -> Box:
        """Where the face may travel without taking the head into a bar or seam, in px of the canvas."""
        left, right = self.window.valid_x0x1
        if not (self.stitched and self._keeps_look):
            return Box(left, 0, right, HEIGHT)
        head_px = np.array([0.4, 0.7, 0.4, 0.3]) * face_height_px(self.record) * self.window.upscale
        margins = (head_px + _FEATHER_FRACTION * HEIGHT) * self._seams
        return Box(*(margins * (1, 1, -1, -1) + (left, 0, right, HEIGHT)).tolist())

    def in_canvas(self, points: NDArray[np.floating]) -> NDArray[np.float32]:
        """Convert ``points[..., 478, 2]``, normalised to the picture, to px of the canvas."""
        window = self.window
        crop = (window.x, window.y, window.w, window.h)
        return to_crop(points, (self.record.width, self.record.height), crop, (WIDTH, HEIGHT))


def read_portrait(path: AnyPath, reader: FaceReader, config: PortraitConfig) -> Portrait:
    """Read the portrait in the image file ``path``.

    The largest face is used. A picture that is too large for a video is scaled down first. Raises :class:`UserError` that
    names the file and the remedy if the file cannot be read, if it shows no face or one below ``config.min_face_px``, or if
    with ``stitch: never`` part of the face is outside the frame.
    """
    path = location(path)
    notes = []
    picture, shrunk = _fitting(read_image(path))
    if shrunk:
        notes.append(f"{path} is too large for a video; it is scaled down to {picture.shape[1]}x{picture.shape[0]} px")
    with naming(path, "portrait"):
        record, faces = find_portrait(picture, reader)
    if len(faces) > 1:
        notes.append(f"{path} shows {len(faces)} faces; the largest is animated")
    face_px = face_height_px(record)
    if face_px < config.min_face_px:
        raise UserError(
            f"{path}: the face is {face_px:.0f} px high, but at least {config.min_face_px:g} px are needed; give a "
            "larger picture with --portrait"
        )
    window, stitched = _window(record, face_px, config)
    if not stitched and window.part_inside(_box(record)) < 1:
        raise UserError(
            f"{path}: part of the face is outside the centre crop that the model sees; use --stitch auto, or crop the "
            "picture to 3:2 around the face"
        )
    return Portrait(picture, record, window, stitched, tuple(notes), config.keep_look)


def face_height_px(record: LandmarkRecord) -> float:
    """Distance from forehead to chin in px, in the first frame of ``record``."""
    ends = record.points[0, [FOREHEAD, CHIN], :2] * [record.width, record.height]
    return float(np.linalg.norm(ends[0] - ends[1]))


def _window(record: LandmarkRecord, face_px: float, config: PortraitConfig) -> tuple[CropWindow, bool]:
    """The window that the model sees, and whether the result is put back into the picture."""
    box = _box(record)
    boxes = np.array([[box.x0, box.y0, box.x1, box.y1]])
    whole = (0, 0, record.width, record.height)
    released = choose_window(boxes, face_px, whole, "", CropConfig(mode="release"))
    small = face_px / released.h < config.stitch_below or released.part_inside(box) < 1
    if config.stitch == "never":
        return released, False
    if config.stitch == "auto" and not small:
        if not config.keep_look or abs(released.w - record.width) <= 2:  # 3:2, but for rounding
            return released, False
        # A narrow picture only loses its bars, and has no seam. A centre crop of a wide one may cut the hair.
        return (released if released.pad_share else _place_window(record, record.height)), True
    if config.keep_look:
        return _place_window(record, _ROOMIER * face_px / config.window_share), True
    # Enlargement is not limited here, because pictures that are too small have been refused.
    framing = CropConfig(
        mode="portrait",
        portrait_min_share=config.window_share,
        portrait_max_share=config.window_share,
        max_upscale=HEIGHT,
    )
    return choose_window(boxes, face_px, whole, "", framing), True


def _place_window(record: LandmarkRecord, height_px: float) -> CropWindow:
    """Put a window of ``height_px`` around the face, within the picture. Where that is too narrow, it gets equal bars."""
    height = min(2 * round(height_px / 2), record.height)
    width = height * WIDTH // HEIGHT
    face_x, face_y = _box(record).centre
    spare = record.width - width
    x = spare // 2 if spare < 0 else np.clip(face_x - width / 2, 0, spare)
    y = np.clip(face_y - _FACE_Y * height, 0, record.height - height)
    return CropWindow(int(x), int(y), width, height, "portrait", (0, record.width))


def _box(record: LandmarkRecord) -> Box:
    """The bounding box of the face, clipped to the picture."""
    box = landmark_box(record.points[0], record.width, record.height)
    x0, x1 = np.clip([box.x0, box.x1], 0, record.width)
    y0, y1 = np.clip([box.y0, box.y1], 0, record.height)
    return Box(float(x0), float(y0), float(x1), float(y1))


def _fitting(picture: Picture) -> tuple[Picture, bool]:
    """The picture with even sides and a size that a video can have, and whether it was scaled down for that."""
    height, width = picture.shape[:2]
    scale = min(1.0, _MAX_SIDE / max(height, width), (_MAX_PIXELS / (height * width)) ** 0.5)
    if scale < 1:
        size = (max(1, int(width * scale)), max(1, int(height * scale)))
        picture = np.asarray(cv2.resize(picture, size, interpolation=cv2.INTER_AREA))
    # A missing line or column is invisible, but stretching is not.
    height, width = (side // 2 * 2 or side for side in picture.shape[:2])
    return np.ascontiguousarray(picture[:height, :width]), scale < 1
