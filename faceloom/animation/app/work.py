"""Make the previews and videos of ``faceloom app``.

This code decodes users' uploads, so it runs in processes that are separate from the server (see
:mod:`faceloom.animation.app.upload_process`). A portrait is *stitched* if only a crop around its face is animated, and then
blended back into the image. A landmark *record* holds a face's landmarks in ``points``, ``[T, 478, 3]``, with x and y
as fractions of the image's width and height.
"""

import secrets
from dataclasses import dataclass
from pathlib import Path
from typing import Literal

import cv2
import numpy as np
from numpy.typing import NDArray
from PIL import Image

from faceloom.animation.animate import Animation, Pair, animate, prepare
from faceloom.animation.animate_config import AnimateConfig
from faceloom.animation.app.upload_process import Report
from faceloom.animation.checkpoint import find_checkpoint
from faceloom.animation.portrait import Portrait, read_portrait
from faceloom.errors import UserError
from faceloom.landmarks.backend import BackendName
from faceloom.landmarks.drawing import draw_on
from faceloom.landmarks.face_reader import FaceReader
from faceloom.landmarks.landmarker import Box, landmark_box
from faceloom.landmarks.record import LandmarkRecord
from faceloom.video.files.given_files import image_size, naming
from faceloom.video.probe import FrameReader, probe, sample_indices

_PREVIEW_PX = 640
"""The length of the longer side of a preview image."""
_GREEN = (60, 220, 110)
_YELLOW = (255, 200, 40)
_SEARCH_FPS = 4
"""The rate at which the start of a driving video is sampled to find a face for the preview."""
_MAX_SEARCH_FRAMES = 20
"""The number of sampled frames after which the preview gives up finding a face."""


@dataclass(frozen=True)
class PreviewAsk:
    """A request to preview an uploaded file."""

    kind: Literal["portrait", "driving"]
    path: Path
    config: AnimateConfig


@dataclass(frozen=True)
class Preview:
    """The preview of an uploaded file.

    Attributes:
        picture: The path of an image that shows the face that was found.
        told: A description of the file, for the user.
    """

    picture: Path
    told: str


@dataclass(frozen=True)
class AnimateAsk:
    """A request to animate an uploaded portrait with an uploaded driving video."""

    portrait: Path
    driving: Path
    config: AnimateConfig


class Previewer:
    """Finds the face in an uploaded file, and writes a preview image of it to ``folder``."""

    def __init__(self, folder: Path) -> None:
        self._folder = folder
        # The preview shows MediaPipe's landmarks, whichever backend the animation uses.
        self._reader = FaceReader("mediapipe", "faceloom app")

    def __call__(self, ask: PreviewAsk, report: Report) -> Preview:  # noqa: ARG002 - too quick to report progress
        """Return the preview of an uploaded file.

        Raises:
            UserError: If the file is unreadable, exceeds a limit or shows no usable face.
        """
        check_limits(ask.kind, ask.path, ask.config)
        image, description = self._preview_portrait(ask) if ask.kind == "portrait" else self._preview_driving_video(ask)
        path = self._folder / f"{secrets.token_hex(8)}.jpg"
        Image.fromarray(image).save(path, quality=90)
        return Preview(path, description)

    def _preview_portrait(self, request: PreviewAsk) -> tuple[NDArray[np.uint8], str]:
        """Return the annotated preview image of a portrait, and a description for the user."""
        portrait = read_portrait(request.path, self._reader, request.config.portrait)
        sentences = [f"Face found, {portrait.box.height:.0f} px tall in an image of {size_of(portrait.picture)}."]
        if portrait.stitched:
            sentences.append("The area in the yellow box is animated and blended back into the image.")
        sentences += [note.replace(f"{request.path} ", "The image ") + "." for note in portrait.notes]
        return marked(portrait.picture, portrait.record, _get_animated_region(portrait)), " ".join(sentences)

    def _preview_driving_video(self, request: PreviewAsk) -> tuple[NDArray[np.uint8], str]:
        """Return the first sampled frame of a driving video that shows a face, annotated, and a description for the user."""
        with naming(request.path, "driving"):
            video_info = probe(str(request.path))
            # Search beyond the first frame, because many videos begin with a fade or a title.
            frame_indices = sample_indices(video_info.pts_s, _SEARCH_FPS)[:_MAX_SEARCH_FRAMES]
            for index, frame in zip(frame_indices.tolist(), FrameReader(video_info).frames(frame_indices), strict=True):
                # ``still`` returns the landmarks of one image, and raises if it finds no face.
                try:
                    record = self._reader.still(frame)
                except UserError:
                    continue
                time_s = float(video_info.pts_s[index] - video_info.pts_s[0])
                time_phrase = "in the first frame" if index == 0 else f"at {time_s:.1f} s"
                audio_phrase = "with audio" if video_info.has_audio else "without audio"

                # ``duration_s`` ends where the last frame starts, so add the length of that frame.
                length_s = video_info.duration_s + (1 / video_info.fps if video_info.fps else 0)
                return marked(frame, record, None), (
                    f"Face found {time_phrase}. The video is {length_s:.1f} s long, {size_of(frame)}, {audio_phrase}."
                )
            searched_s = len(frame_indices) / _SEARCH_FPS
            raise UserError(f"no face found in the first {searched_s:g} s; the person must look towards the camera")


class Maker:
    """Animates uploaded portraits with the model of ``checkpoint``, and writes the videos to ``folder``."""

    def __init__(self, checkpoint: str, config: AnimateConfig, folder: Path) -> None:
        from faceloom.animation.loading import load_pipeline

        self._folder = folder
        checkpoint_info = find_checkpoint(checkpoint, config.load.siglip_model, config.load.adapter)
        backend: BackendName = config.landmarks or checkpoint_info.trained_on.backend
        self._reader = FaceReader(backend, "faceloom app", checkpoint_info.extra_models)
        self._pipeline = load_pipeline(checkpoint, config.load)

    def __call__(self, ask: AnimateAsk, report: Report) -> Animation:
        """Generate the video, and a second one that shows it beside the uploads. Raise :class:`UserError` if that fails."""
        check_limits("portrait", ask.portrait, ask.config)
        check_limits("driving", ask.driving, ask.config)
        name = secrets.token_hex(8)
        pair = Pair(ask.portrait, ask.driving, self._folder / f"{name}.mp4", self._folder / f"{name}_beside.mp4")
        prepared = prepare(pair, self._pipeline, self._reader, ask.config, report)
        return animate(prepared, self._pipeline, ask.config, report)


def check_limits(kind: Literal["portrait", "driving"], path: Path, config: AnimateConfig) -> None:
    """Raise :class:`UserError` if a file cannot be opened, or exceeds the limits in ``config.app``.

    Only the header of an image is read, and only the first frame of a video is decoded.
    """
    limits = config.app
    size_mb = path.stat().st_size / 1e6
    if size_mb > limits.max_mb:
        raise UserError(f"{path} is {size_mb:.0f} MB in size, which exceeds the limit of {limits.max_mb} MB")
    if kind == "portrait":
        width, height = image_size(path)
    else:
        with naming(path, "driving"):
            video_info = probe(str(path))
        width = video_info.width
        height = video_info.height
        if video_info.duration_s > limits.max_seconds:
            raise UserError(
                f"{path} is {video_info.duration_s:.0f} s long, which exceeds the limit of {limits.max_seconds:g} s; "
                "trim it"
            )
    if width * height > limits.max_megapixels * 1e6:
        raise UserError(
            f"{path} is {width}x{height} px, which exceeds the limit of {limits.max_megapixels:g} megapixels; "
            "scale it down"
        )


def size_of(picture: NDArray[np.uint8]) -> str:
    """Format the width and height of an image, as in ``720×480 px``."""
    return f"{picture.shape[1]}×{picture.shape[0]} px"


def marked(picture: NDArray[np.uint8], record: LandmarkRecord, window: Box | None) -> NDArray[np.uint8]:
    """Scale an image to 640 px on its longer side, and draw the face's landmarks and a green bounding box on it.

    Args:
        picture: The image, uint8 ``[H, W, 3]``.
        record: The landmarks. Only its first frame is used.
        window: A further box to draw in yellow, in px of the original image.
    """
    height, width = picture.shape[:2]
    scale = _PREVIEW_PX / max(height, width)
    size = (max(1, round(width * scale)), max(1, round(height * scale)))
    resized = cv2.resize(picture, size, interpolation=cv2.INTER_AREA if scale < 1 else cv2.INTER_CUBIC)
    annotated = draw_on(np.asarray(resized, np.uint8), record.points[0, :, :2] * np.array(size))
    face_box = landmark_box(record.points[0], width, height)
    for rectangle, colour in ((face_box, _GREEN), (window, _YELLOW)):
        if rectangle is not None:
            corners = np.array([rectangle.x0, rectangle.y0, rectangle.x1, rectangle.y1]) * scale
            x0, y0, x1, y1 = corners.round().astype(int).tolist()
            cv2.rectangle(annotated, (x0, y0), (x1 - 1, y1 - 1), colour, 2)
    return annotated


def _get_animated_region(portrait: Portrait) -> Box | None:
    """Return the part of the portrait that is animated and blended back, in px, or None if the portrait is not stitched."""
    if not portrait.stitched:
        return None
    window = portrait.window

    # The crop window of a narrow image extends beyond its sides. ``shown`` is the range of columns that lie in the
    # image.
    x0, x1 = window.shown
    return Box(x0, window.y, x1, window.y + window.h)
