"""Read a portrait, and choose the crop window, which is the part of it that the model animates.

A :class:`CropWindow` is in px of the image, and extends beyond its sides where there are bars. Its ``valid_x0x1`` are
the canvas columns between the bars, ``pad_share`` is the fraction of its width that they fill, ``upscale`` is canvas px
per image px, and ``part_inside(box)`` is the fraction of a box's area that it shows.
"""

from dataclasses import dataclass
from functools import cached_property
from typing import Literal

import cv2
import numpy as np
from numpy.typing import NDArray
from pydantic import Field

from faceloom.config import Section
from faceloom.curation.analysis.photos import find_portrait
from faceloom.curation.crop.config import CropConfig
from faceloom.curation.crop.window import CropWindow, choose_window, render_window
from faceloom.curation.face_tokens.encoder import align_face
from faceloom.errors import UserError
from faceloom.landmarks.drawing import draw
from faceloom.landmarks.face_reader import FaceReader
from faceloom.landmarks.landmarker import Box, landmark_box
from faceloom.landmarks.record import LandmarkRecord, to_crop
from faceloom.landmarks.topology import CHIN, FOREHEAD
from faceloom.shards.schema import HEIGHT, WIDTH
from faceloom.storage.location import AnyPath, location
from faceloom.training.encoding.drawings import REFERENCE_STYLE
from faceloom.video.files.given_files import Picture, name_file_in_errors, read_image

_MAX_SIDE = 4096
"""The longest side in px of a video that players can be expected to decode (H.264 level 5.2)."""
_MAX_PIXELS = 36_864 * 256
"""The most pixels per frame that players can be expected to decode (H.264 level 5.2)."""
FEATHER_FRACTION = 0.08
"""The width of the band in which a generated frame is blended into the image, as a fraction of the window's height."""
_HAIR_MARGIN_SCALE = 4 / 3
"""The factor by which a window is enlarged to include the hair.

With the default settings, 0.83 face heights then lie between the forehead and the blended band at the top.
"""
_FACE_CENTRE_Y = 0.48
"""The distance of the face's centre from the top of the window, as a fraction of the window's height.

The crops of the training data aim at 0.42. To leave the same room for the hair with that value, the face would have to
be smaller than it is in those crops.
"""

Stitch = Literal["auto", "always", "never"]


class PortraitConfig(Section):
    """How the portrait is cropped for the model."""

    stitch: Stitch = "auto"
    """``never``: the model sees the image as SkyReels-A1's inference frames it, with a centre crop or black side bars,
    and its output is the result. ``always``: the model sees a crop around the face, and its output is blended back into
    the image. ``auto``: like ``always`` if the face would be small or cut off with ``never``; otherwise the model sees
    the image's whole height."""
    stitch_below: float = Field(0.25, gt=0, le=1)
    """``auto`` acts like ``always`` if the face's height is less than this fraction of the frame's height. In training
    frames, the fraction is 0.25 to 0.55."""
    window_share: float = Field(0.4, gt=0, le=0.65)
    """Height of the face as a fraction of the height of the crop around it, before ``keep_look`` enlarges the crop."""
    min_face_px: float = Field(32.0, gt=0)
    """Minimum height of the face in the image, in px."""
    keep_look: bool = Field(True, exclude_if=lambda wanted: not wanted)
    """Preserve the look of the image: ``auto`` keeps its aspect ratio, a crop is enlarged by a third to include the hair,
    and colours are matched along the crop's border. A batch that has already started keeps its original value."""


@dataclass(frozen=True, eq=False)
class Portrait:
    """An image, the face in it, and the part of the image that the model animates."""

    picture: Picture
    """The image, uint8 RGB ``[H, W, 3]``, with even sides."""
    record: LandmarkRecord
    """The face's landmarks, as a record of one frame. The coordinates are normalised to the image."""
    window: CropWindow
    """The crop of the image that the canvas shows."""
    stitched: bool
    """Whether the generated frames are blended back into the full image."""
    notes: tuple[str, ...]
    """Remarks about the image, for the user."""
    keeps_look: bool = False
    """The value of :attr:`PortraitConfig.keep_look`."""

    @cached_property
    def canvas(self) -> NDArray[np.uint8]:
        """The crop window resized to the model's frame, uint8 RGB ``[480, 720, 3]``."""
        # Copy the array, because Pillow's result is read-only, which torch warns about.
        return np.array(render_window(self.picture, self.window))

    @cached_property
    def face(self) -> NDArray[np.uint8]:
        """The aligned face, uint8 RGB [512, 512, 3], cropped from the canvas as in training and in the release."""
        return align_face(self.canvas, self.in_canvas(self.record.points[0, :, :2]))

    @cached_property
    def reference_drawing(self) -> NDArray[np.uint8]:
        """The portrait's own landmarks on its canvas, uint8 RGB [480, 720, 3], in the style of reference frames."""
        return draw(self.in_canvas(self.record.points[0, :, :2]), HEIGHT, WIDTH, REFERENCE_STYLE)

    @property
    def box(self) -> Box:
        """The bounding box of the face, in px of the image."""
        return landmark_box(self.record.points[0], self.record.width, self.record.height)

    @property
    def seams(self) -> tuple[bool, bool, bool, bool]:
        """Whether the image continues beyond the window's left, top, right and bottom edge."""
        window = self.window
        (height, width) = self.picture.shape[:2]
        return window.x > 0, window.y > 0, window.x + window.w < width, window.y + window.h < height

    @property
    def face_bounds(self) -> Box:
        """The box within which the face may move, in px of the canvas.

        It excludes the black bars. For a stitched portrait with ``keep_look``, it also keeps the head away from the
        seams.
        """
        left, right = self.window.valid_x0x1
        if not (self.stitched and self.keeps_look):
            return Box(left, 0, right, HEIGHT)

        # Leave room for the head on the left, top, right and bottom, in face heights, wherever that edge is a seam.
        head_margins_px = np.array([0.4, 0.7, 0.4, 0.3]) * face_height_px(self.record) * self.window.upscale
        margins = (head_margins_px + FEATHER_FRACTION * HEIGHT) * self.seams

        # Move each of the four edges inwards by its margin, which is 0 where there is no seam.
        return Box(*(margins * (1, 1, -1, -1) + (left, 0, right, HEIGHT)).tolist())

    def in_canvas(self, points: NDArray[np.floating]) -> NDArray[np.float32]:
        """Convert landmarks ``[..., 478, 2]`` from coordinates normalised to the image to px of the canvas."""
        window = self.window
        crop = (window.x, window.y, window.w, window.h)
        return to_crop(points, (self.record.width, self.record.height), crop, (WIDTH, HEIGHT))


def read_portrait(path: AnyPath, reader: FaceReader, config: PortraitConfig) -> Portrait:
    """Read an image file, find the largest face in it, and choose the crop to animate.

    An image that is too large for a video is scaled down first.

    Raises:
        UserError: If the file cannot be read, if it shows no face or one below ``config.min_face_px``, or if part of
            the face is outside the frame with ``stitch: never``. The message names the file and the remedy.
    """
    path = location(path)
    notes = []
    image, was_shrunk = _fit_to_video_limits(read_image(path))
    if was_shrunk:
        notes.append(f"{path} is too large for a video; it is scaled down to {image.shape[1]}x{image.shape[0]} px")

    with name_file_in_errors(path, "portrait"):
        record, faces = find_portrait(image, reader)
    if len(faces) > 1:
        notes.append(f"{path} shows {len(faces)} faces; the largest is animated")
    face_px = face_height_px(record)
    if face_px < config.min_face_px:
        raise UserError(
            f"{path}: the face is {int(face_px)} px high, but at least {config.min_face_px:g} px are needed; pass a "
            "larger image with --portrait"
        )

    window, is_stitched = _choose_crop(record, face_px, config)
    if not is_stitched and window.part_inside(_get_clipped_face_box(record)) < 1:
        raise UserError(
            f"{path}: part of the face is outside the centre crop that the model sees; use --stitch auto, or crop the "
            "image to 3:2 around the face"
        )
    return Portrait(image, record, window, is_stitched, tuple(notes), config.keep_look)


def face_height_px(record: LandmarkRecord) -> float:
    """Return the distance from forehead to chin in px, in the first frame of ``record``."""
    endpoints_px = record.points[0, [FOREHEAD, CHIN], :2] * [record.width, record.height]
    return float(np.linalg.norm(endpoints_px[0] - endpoints_px[1]))


def _choose_crop(record: LandmarkRecord, face_height: float, config: PortraitConfig) -> tuple[CropWindow, bool]:
    """Return the crop window that the model sees, and whether its output is blended back into the image.

    Args:
        face_height: The distance from forehead to chin, in px.
    """
    box = _get_clipped_face_box(record)
    boxes = np.array([[box.x0, box.y0, box.x1, box.y1]])
    image_region = (0, 0, record.width, record.height)

    # The release takes a 3:2 crop from the centre, or pads a narrow image, wherever the face is. The empty string
    # stands for a sample's id, which only seeds random choices.
    release_window = choose_window(boxes, face_height, image_region, "", CropConfig(mode="release"))
    is_small_or_cut_off = face_height / release_window.h < config.stitch_below or release_window.part_inside(box) < 1

    if config.stitch == "never":
        return release_window, False
    if config.stitch == "auto" and not is_small_or_cut_off:
        # A difference of up to 2 px means that the image is 3:2, apart from rounding.
        if not config.keep_look or abs(release_window.w - record.width) <= 2:
            return release_window, False
        # For a narrow image, stitching only removes the bars, and there is no seam. For a wide one, a centre crop may
        # lose the hair, so place the window around the face.
        return (release_window if release_window.pad_share else _place_window(record, record.height)), True

    # From here on, the model sees a crop around the face, which is stitched. ``window_share`` is the face's height as a
    # fraction of the crop's, before ``keep_look`` adds room for the hair.
    if config.keep_look:
        return _place_window(record, _HAIR_MARGIN_SCALE * face_height / config.window_share), True
    # Enlargement is not limited here, because faces that are too small have already been refused.
    crop_config = CropConfig(
        mode="portrait",
        portrait_min_share=config.window_share,
        portrait_max_share=config.window_share,
        max_upscale=HEIGHT,
    )
    return choose_window(boxes, face_height, image_region, "", crop_config), True


def _place_window(record: LandmarkRecord, height_px: float) -> CropWindow:
    """Return a 3:2 window around the face that is ``height_px`` high, or as high as the image if that is less.

    The window stays inside the image. If the image is too narrow, it gets black bars of equal width on both sides.
    """
    height = min(2 * round(height_px / 2), record.height)
    width = height * WIDTH // HEIGHT
    face_x, face_y = _get_clipped_face_box(record).centre
    spare_width = record.width - width
    x = spare_width // 2 if spare_width < 0 else np.clip(face_x - width / 2, 0, spare_width)
    y = np.clip(face_y - _FACE_CENTRE_Y * height, 0, record.height - height)

    # The last two arguments are the name of the crop mode, and the image columns that may be shown.
    return CropWindow(int(x), int(y), width, height, "portrait", (0, record.width))


def _get_clipped_face_box(record: LandmarkRecord) -> Box:
    """Return the bounding box of the face in px, clipped to the image."""
    box = landmark_box(record.points[0], record.width, record.height)
    x0, x1 = np.clip([box.x0, box.x1], 0, record.width)
    y0, y1 = np.clip([box.y0, box.y1], 0, record.height)
    return Box(float(x0), float(y0), float(x1), float(y1))


def _fit_to_video_limits(image: Picture) -> tuple[Picture, bool]:
    """Return the image with even sides and a size that a video can have, and whether it had to be scaled down."""
    height, width = image.shape[:2]
    scale = min(1.0, _MAX_SIDE / max(height, width), (_MAX_PIXELS / (height * width)) ** 0.5)
    if scale < 1:
        size = (max(1, int(width * scale)), max(1, int(height * scale)))
        image = np.asarray(cv2.resize(image, size, interpolation=cv2.INTER_AREA))
    # Crop to even sides, because a missing row or column is invisible, but stretching is not.
    height, width = (side // 2 * 2 or side for side in image.shape[:2])
    return np.ascontiguousarray(image[:height, :width]), scale < 1
