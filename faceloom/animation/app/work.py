"""Make the previews and videos of ``faceloom app``.

This code decodes users' uploads, so it runs in processes that are separate from the server (see
:mod:`faceloom.animation.app.upload_process`).
"""

import secrets
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path
from typing import Literal

import av
import cv2
import numpy as np
from numpy.typing import NDArray
from PIL import Image

from faceloom.animation.animate import Animation, Pair, animate, prepare
from faceloom.animation.animate_config import AnimateConfig
from faceloom.animation.checkpoint import find_checkpoint
from faceloom.animation.portrait import Portrait, read_portrait
from faceloom.animation.progress import ProgressCallback
from faceloom.errors import UserError
from faceloom.landmarks.config import BackendName
from faceloom.landmarks.drawing import draw_on
from faceloom.landmarks.face_reader import FaceReader
from faceloom.landmarks.landmarker import Box, landmark_box
from faceloom.landmarks.record import LandmarkRecord
from faceloom.storage.whole_files import replacement
from faceloom.video.errors import UnreadableVideoError
from faceloom.video.files.given_files import image_size, name_file_in_errors
from faceloom.video.frame_reader import FrameReader
from faceloom.video.frame_times import sample_indices
from faceloom.video.mp4 import Mp4Writer
from faceloom.video.probe import Probe, probe
from faceloom.video.sample_video import sound_blocks

_PREVIEW_PX = 640
"""The length of the longer side of a preview image."""
_GREEN = (60, 220, 110)
_YELLOW = (255, 200, 40)
_SEARCH_FPS = 4
"""The rate at which a driving video is sampled to find a face for the preview."""
_MIN_LEAD_IN_S = 1.0
"""If the first face appears this late or later, the preview suggests trimming the start."""
_MAX_COPY_PX = 1280
"""The limit on the longer side of a playable copy. It leaves enough detail to animate with a part that the user trims."""
_MAX_COPY_FPS = 30.0
_MAX_STEM_BYTES = 80
"""The limit on each upload's part of a result's name. Gradio truncates names at 200 bytes."""


@dataclass(frozen=True)
class PreviewRequest:
    """A request to preview an uploaded file."""

    kind: Literal["portrait", "driving"]
    path: Path
    config: AnimateConfig


@dataclass(frozen=True)
class Preview:
    """The preview of an uploaded file.

    Attributes:
        image_path: The path of an image that shows the face that was found.
        description: A description of the file, for the user.
    """

    image_path: Path
    description: str


@dataclass(frozen=True)
class AnimateRequest:
    """A request to animate an uploaded portrait with an uploaded driving video."""

    portrait: Path
    driving: Path
    config: AnimateConfig
    untrimmed: Path | None = None
    """The upload that the driving video was trimmed from, after which the result is named."""


class Previewer:
    """Finds the face in an uploaded file, and writes a preview image of it to ``folder``."""

    def __init__(self, folder: Path) -> None:
        self._folder = folder
        # The preview shows MediaPipe's landmarks, whichever backend the animation uses.
        self._reader = FaceReader("mediapipe", "faceloom app")

    def __call__(self, ask: PreviewRequest, report: ProgressCallback) -> Preview:  # noqa: ARG002 - too quick to report progress
        """Return the preview of an uploaded file.

        Raises:
            UserError: If the file is unreadable, exceeds a limit or shows no usable face.
        """
        check_limits(ask.kind, ask.path, ask.config)
        image, description = self._preview_portrait(ask) if ask.kind == "portrait" else self._preview_driving_video(ask)
        path = self._folder / f"{secrets.token_hex(8)}.jpg"
        with replacement(path) as stream:
            Image.fromarray(image).save(stream, "JPEG", quality=90)
        return Preview(path, description)

    def _preview_portrait(self, request: PreviewRequest) -> tuple[NDArray[np.uint8], str]:
        """Return the annotated preview image of a portrait, and a description for the user."""
        portrait = read_portrait(request.path, self._reader, request.config.portrait)
        sentences = [f"Face found, {portrait.box.height:.0f} px tall in an image of {size_of(portrait.picture)}."]
        if portrait.stitched:
            sentences.append("The area in the yellow box is animated and blended back into the image.")
        sentences += [note.replace(f"{request.path} ", "The image ") + "." for note in portrait.notes]
        return draw_marked_preview(portrait.picture, portrait.record, _get_animated_region(portrait)), " ".join(
            sentences
        )

    def _preview_driving_video(self, request: PreviewRequest) -> tuple[NDArray[np.uint8], str]:
        """Return the first sampled frame of a driving video that shows a face, annotated, and a description for the user."""
        with _report_damage(request.path), name_file_in_errors(request.path, "driving"):
            video_info = probe(str(request.path))
            length_s = _measure_length_s(video_info)

            # Search the whole video, as the animation does, because it may begin with a title of any length.
            frame_indices = sample_indices(video_info.pts_s, _SEARCH_FPS)
            for index, frame in zip(frame_indices.tolist(), FrameReader(video_info).frames(frame_indices), strict=True):
                # ``still`` returns the landmarks of one image, and raises if it finds no face.
                try:
                    record = self._reader.still(frame)
                except UserError:
                    continue
                time_s = float(video_info.pts_s[index] - video_info.pts_s[0])
                time_phrase = "in the first frame" if index == 0 else f"at {time_s:.1f} s"
                audio_phrase = "with audio" if video_info.has_audio else "without audio"
                description = (
                    f"Face found {time_phrase}. The video is {length_s:.1f} s long, {size_of(frame)}, {audio_phrase}."
                )
                if time_s >= _MIN_LEAD_IN_S:
                    description += " The portrait holds still until the face appears; trim the start to skip that."
                return draw_marked_preview(frame, record, None), description
            raise UserError(
                f"no face found in the whole video ({length_s:.1f} s); choose one that shows a face from the front, at "
                "least a tenth of the frame high"
            )


class VideoConverter:
    """Writes copies of driving videos to ``folder``, as H.264 in MP4, for browsers that cannot play the originals."""

    def __init__(self, config: AnimateConfig, folder: Path) -> None:
        self._config = config
        self._folder = folder

    def __call__(self, ask: Path, report: ProgressCallback) -> Path:  # noqa: ARG002 - the page shows only that it is busy
        """Convert a video and return the copy's path. Raise :class:`UserError` if it is unreadable or exceeds a limit."""
        check_limits("driving", ask, self._config)
        copy_path = self._folder / f"{secrets.token_hex(8)}.mp4"
        with name_file_in_errors(ask, "driving"):
            video_info = probe(str(ask))
            fps = min(video_info.fps or 1.0, _MAX_COPY_FPS)
            frame_indices = sample_indices(video_info.pts_s, fps)
            scale = min(1.0, _MAX_COPY_PX / max(video_info.width, video_info.height))
            even_size = [max(2, int(side * scale) // 2 * 2) for side in (video_info.width, video_info.height)]
            audio_blocks = iter(_read_audio(video_info, len(frame_indices) / fps))
            with (
                replacement(copy_path) as stream,
                Mp4Writer(
                    stream.name, fps, audio_blocks, crf=20, preset="ultrafast", faststart=True, quick=True
                ) as writer,
            ):
                for frame in FrameReader(video_info).frames(frame_indices):
                    writer.add(cv2.resize(frame, even_size, interpolation=cv2.INTER_AREA))
        return copy_path


class UploadAnimator:
    """Animates uploaded portraits with the model of ``checkpoint``, and writes the videos to ``folder``."""

    def __init__(self, checkpoint: str, config: AnimateConfig, folder: Path) -> None:
        from faceloom.animation.pipeline_loader import load_pipeline

        self._folder = folder
        checkpoint_info = find_checkpoint(checkpoint, config.load.siglip_model, config.load.adapter)
        backend: BackendName = config.landmarks or checkpoint_info.trained_on.backend
        self._reader = FaceReader(backend, "faceloom app", checkpoint_info.extra_models)
        self._pipeline = load_pipeline(checkpoint, config.load)

    def __call__(self, ask: AnimateRequest, report: ProgressCallback) -> Animation:
        """Generate the video, and a second one that shows it beside the uploads. Raise :class:`UserError` if that fails."""
        check_limits("portrait", ask.portrait, ask.config)
        check_limits("driving", ask.driving, ask.config)

        # Downloads keep these file names. Each job has its own folder, because users' names may be equal.
        folder = self._folder / secrets.token_hex(8)
        folder.mkdir()
        name = f"{_shorten_stem(ask.portrait)}_{_shorten_stem(ask.untrimmed or ask.driving)}"
        pair = Pair(ask.portrait, ask.driving, folder / f"{name}.mp4", folder / f"{name}_side-by-side.mp4")
        with _report_damage(ask.driving):
            prepared = prepare(pair, self._pipeline, self._reader, ask.config, report)
            return animate(prepared, self._pipeline, ask.config, report)


def check_limits(kind: Literal["portrait", "driving"], path: Path, config: AnimateConfig) -> None:
    """Raise :class:`UserError` if a file cannot be opened, or exceeds the limits in ``config.app``.

    Only the header of an image is read, and only the first frame of a video is decoded.
    """
    limits = config.app
    size_mb = path.stat().st_size / 1e6
    if size_mb > limits.max_mb:
        size_text = _format_above(size_mb, limits.max_mb)
        raise UserError(f"{path} is {size_text} MB in size, which exceeds the limit of {limits.max_mb} MB")
    if kind == "portrait":
        width, height = image_size(path)
    else:
        with name_file_in_errors(path, "driving"):
            video_info = probe(str(path))
        width = video_info.width
        height = video_info.height

        # The last frame only has to start within the limit, so that one minute at 29.97 fps (60.03 s) is accepted.
        if video_info.duration_s > limits.max_seconds:
            length_text = _format_above(_measure_length_s(video_info), limits.max_seconds)
            raise UserError(
                f"{path} is {length_text} s long, which exceeds the limit of {limits.max_seconds:g} s; trim it"
            )
    if width * height > limits.max_megapixels * 1e6:
        raise UserError(
            f"{path} is {width}x{height} px, which exceeds the limit of {limits.max_megapixels:g} megapixels; "
            "scale it down"
        )


@contextmanager
def _report_damage(path: Path) -> Iterator[None]:
    """Say that a video is damaged if decoding it fails in the ``with`` block. It must have passed :func:`check_limits`.

    That has decoded its first frame, so its format is not the cause.
    """
    try:
        yield
    except UserError as error:
        if not isinstance(error.__context__, UnreadableVideoError):
            raise
        fault = str(error).removeprefix(f"{path}: ").rpartition(";")[0]
        raise UserError(f"{path} is damaged: {fault}; upload an intact copy") from None


def _measure_length_s(video_info: Probe) -> float:
    """Return the length of a video as a player shows it, which is up to the end of its last frame."""
    return video_info.duration_s + (1 / video_info.fps if video_info.fps else 0)


def _format_above(value: float, limit: float) -> str:
    """Format a value that exceeds a limit with one decimal, or with as many as it takes to show that it does."""
    decimals = next((decimals for decimals in range(1, 7) if round(value, decimals) > limit), 7)
    return f"{value:.{decimals}f}".removesuffix(".0")


def _read_audio(video_info: Probe, length_s: float) -> list[NDArray[np.float32]]:
    """Return a video's audio in blocks, or no blocks if it has none that can be decoded."""
    if not video_info.has_audio:
        return []
    try:
        return list(sound_blocks(video_info.path, float(video_info.pts_s[0]), length_s, video_info.joined))
    except av.FFmpegError, ValueError:
        return []


def _shorten_stem(path: Path) -> str:
    """Return an upload's name without its suffix, truncated at the length limit. Gradio has removed unsafe characters."""
    return path.stem.encode()[:_MAX_STEM_BYTES].decode(errors="ignore")


def size_of(picture: NDArray[np.uint8]) -> str:
    """Format the width and height of an image, as in ``720×480 px``."""
    return f"{picture.shape[1]}×{picture.shape[0]} px"


def draw_marked_preview(picture: NDArray[np.uint8], record: LandmarkRecord, window: Box | None) -> NDArray[np.uint8]:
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
