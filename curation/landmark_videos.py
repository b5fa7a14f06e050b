"""Write videos for inspecting landmarks.

:func:`render_sample` draws a sample's landmarks beside its frames. :func:`retarget` transfers the motion in a driving
video to the landmarks of a portrait.

A ``LandmarkRecord`` holds the fitted face of each frame. A landmark *backend* (MediaPipe or SMIRK) turns it into
points, in fractions of the source frame: ``own`` returns them as recorded, and ``onto`` returns those of a reference
face with the record's expression and head rotation.
"""

from collections.abc import Callable, Iterable
from pathlib import Path
from typing import Any, Literal

import cv2
import numpy as np

from faceloom.curation.analysis.driving_face import DrivingFaceSelector
from faceloom.curation.analysis.photos import find_portrait
from faceloom.curation.samples import kept_sample
from faceloom.errors import UserError
from faceloom.landmarks.backend import load_backend
from faceloom.landmarks.config import BackendName
from faceloom.landmarks.drawing import STYLES, draw
from faceloom.landmarks.face_reader import FaceReader
from faceloom.landmarks.record import to_crop
from faceloom.landmarks.smoothing import smooth
from faceloom.landmarks.stored import record_of
from faceloom.runtime.failures import make_write_error
from faceloom.shards.format.dataset_path import find_dataset
from faceloom.shards.schema import FPS, HEIGHT, WIDTH
from faceloom.shards.video import decode_video
from faceloom.storage.location import AnyPath, location
from faceloom.storage.overwrite_guard import refuse_foreign
from faceloom.storage.whole_files import write_atomic
from faceloom.video.config import SampleVideoConfig
from faceloom.video.files.given_files import Picture, check_writable, name_file_in_errors, read_image
from faceloom.video.frame_reader import FrameReader
from faceloom.video.frame_times import sample_indices
from faceloom.video.mp4 import is_video
from faceloom.video.probe import probe
from faceloom.video.sample_video import encode_sample

Mode = Literal["self", "relative", "cross"]
"""Whose face the landmarks show: the sample's as recorded (``self``), or that of a reference frame to which the
sample's motion is transferred. This frame is from the same sample (``relative``) or from another one (``cross``).
"""


def render_sample(
    dataset: AnyPath,
    clip: str,
    out: AnyPath,
    mode: Mode = "self",
    reference: str | None = None,
    style: str = "a1_3d",
    smoothed: bool = False,
) -> None:
    """Write a video of a sample's frames beside its landmarks, each 480×720, at the sample's frame rate.

    The landmark backend is the one that the dataset was curated with. Padding frames, which only repeat the sample's
    last frame, are left out.

    Args:
        clip: The id or source key of a sample.
        out: The video file to write.
        mode: ``self`` draws the landmarks as recorded. ``relative`` and ``cross`` transfer the sample's motion to the
            face in a reference frame, which is shown between the frames and the landmarks.
        reference: For ``relative``, the number of a frame of the sample; by default, the sample's reference frame. For
            ``cross``, the id or source key of another sample, whose reference frame is used.
        style: The name of the drawing style.
        smoothed: Smooth the landmarks over time.

    Raises:
        UserError: If an argument is invalid, there is no such sample or more than one, or the video cannot be written.
    """
    dataset = find_dataset(dataset)
    out = location(out)
    _check_style(style)
    check_writable(out)

    # Do not overwrite a file unless it is a video that this command could have written.
    refuse_foreign(out, is_video)

    sample = kept_sample(dataset, clip)
    meta = sample["meta.json"]
    record = record_of(sample)
    if smoothed:
        record = smooth(record)
    video = decode_video(sample["video.mp4"])[: len(record)]
    backend = load_backend(meta["landmark_backend"], str(dataset))

    if mode == "self":
        if reference is not None:
            raise UserError(
                f"--reference {reference} cannot be used with --mode self; remove it, or choose another mode"
            )
        points_px = to_crop(backend.own(record), meta["source_wh"], meta["crop_xywh"], (WIDTH, HEIGHT))
        reference_panels: list[Picture] = []
    else:
        reference_sample, reference_frame = _choose_reference(dataset, sample, mode, reference)
        reference_meta = reference_sample["meta.json"]
        # For a reference in the same sample, reuse `record`. If that was smoothed, the reference must be smoothed too.
        reference_record = record if reference_sample is sample else record_of(reference_sample)
        points = backend.onto(record, reference_record.frames(slice(reference_frame, reference_frame + 1)))
        points_px = to_crop(points, reference_meta["source_wh"], reference_meta["crop_xywh"], (WIDTH, HEIGHT))
        reference_panels = [decode_video(reference_sample["video.mp4"])[reference_frame]]

    output_frames = (
        np.concatenate([video_frame, *reference_panels, draw(frame_points_px, HEIGHT, WIDTH, style)], axis=1)
        for video_frame, frame_points_px in zip(video, points_px, strict=True)
    )
    _write_video(out, output_frames, meta["fps"])


def retarget(
    portrait: AnyPath,
    driving: AnyPath,
    out: AnyPath,
    style: str = "a1_3d",
    smoothed: bool = False,
    backend_name: BackendName = "mediapipe",
    report: Callable[[str], None] = lambda _line: None,
) -> None:
    """Write a video of a driving video's frames, a portrait, and the portrait's landmarks following the driving motion.

    The driving video is sampled at 12 fps. Gaps of up to three frames without a face are filled, and longer ones show
    no landmarks. All three panels are 480 px high. Frames are decoded again instead of being kept, so that memory does
    not grow with the length of the video.

    Args:
        out: The video file to write.
        style: The name of the drawing style.
        smoothed: Smooth the driving landmarks over time.
        report: Receives progress messages and notes.

    Raises:
        UserError: If an input cannot be read or shows no face, or the video cannot be written. The message names the
            file.
    """
    portrait = location(portrait)
    driving = location(driving)
    out = location(out)
    _check_style(style)
    check_writable(out)
    refuse_foreign(out, is_video, inputs=(portrait, driving))

    image = read_image(portrait)

    # Find the largest face of the portrait, and track one face through the driving video.
    with FaceReader(backend_name, "faceloom landmarks retarget") as reader:
        with name_file_in_errors(portrait, "portrait"):
            reference, _ = find_portrait(image, reader)
        with name_file_in_errors(driving, "driving"):
            probed = probe(str(driving))
            frame_indices = sample_indices(probed.pts_s, FPS)
            report(f"tracking the face in {len(frame_indices)} frames of {driving}, {FPS} per second")
            face_selector = DrivingFaceSelector(lambda: FrameReader(probed).frames(frame_indices), FPS, reader)
            driving_record = face_selector.read()
        for note in face_selector.describe(driving, driving_record, reference):
            report(f"note: {note}")
        backend = reader.backend
    report(f"found it in {int(driving_record.found.sum())} of {len(driving_record)} frames; drawing the landmarks")

    if smoothed:
        driving_record = smooth(driving_record)
    portrait_panel = scaled(image)
    height, width = portrait_panel.shape[:2]
    points_px = backend.onto(driving_record, reference) * np.array([width, height], np.float32)
    output_frames = (
        np.concatenate([scaled(frame), portrait_panel, draw(frame_points_px, height, width, style)], axis=1)
        for frame, frame_points_px in zip(FrameReader(probed).frames(frame_indices), points_px, strict=True)
    )
    _write_video(out, output_frames, FPS)


def _choose_reference(
    dataset: Path, sample: dict[str, Any], mode: Mode, reference: str | None
) -> tuple[dict[str, Any], int]:
    """Return the sample whose face is animated in mode ``relative`` or ``cross``, and the index of its reference frame.

    Raises:
        UserError: If ``reference`` is not what the mode needs, see :func:`render_sample`.
    """
    if mode == "cross":
        if reference is None:
            raise UserError("--mode cross needs --reference with the id or source key of another sample")
        reference_sample = kept_sample(dataset, reference)
        return reference_sample, reference_sample["meta.json"]["reference_frame"]
    num_frames = sample["meta.json"]["n_valid"]
    if reference is None:
        return sample, sample["meta.json"]["reference_frame"]
    if not reference.isdecimal() or int(reference) >= num_frames:
        raise UserError(
            f"--reference {reference} is not a frame of the sample; with --mode relative, pass a number from 0 to "
            f"{num_frames - 1}"
        )
    return sample, int(reference)


def scaled(image: Picture) -> Picture:
    """Resize an image to a height of 480 px. The width is made even, as H.264 with 4:2:0 chroma requires."""
    height, width = image.shape[:2]
    even_width = max(2, round(width * HEIGHT / height / 2) * 2)
    interpolation = cv2.INTER_AREA if height > HEIGHT else cv2.INTER_CUBIC
    return np.asarray(cv2.resize(image, (even_width, HEIGHT), interpolation=interpolation))


def _write_video(out: Path, frames: Iterable[Picture], fps: float) -> None:
    """Encode frames as an MP4 file and write it atomically, or raise :class:`UserError` if it cannot be written."""
    video = encode_sample(frames, fps, None, SampleVideoConfig())
    try:
        write_atomic(out, video)
    except OSError as error:
        raise make_write_error(out, error, "choose another --out") from None


def _check_style(style: str) -> None:
    """Raise :class:`UserError` if there is no drawing style with this name."""
    if style not in STYLES:
        raise UserError(f"there is no drawing style {style!r}; choose one of {', '.join(STYLES)}")
