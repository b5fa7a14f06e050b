"""Videos to look at: a sample's landmarks beside its frames, and one person's motion on another person's face."""

from collections.abc import Callable, Iterable
from pathlib import Path
from typing import Any, Literal

import cv2
import numpy as np

from faceloom.curation._analyse.driving import DrivingFaceSelector
from faceloom.curation._analyse.photos import find_portrait
from faceloom.curation.footage.given_files import Picture, check_writable, naming, read_image
from faceloom.curation.footage.mp4 import is_video
from faceloom.curation.footage.sample_video import SampleVideoConfig, encode_sample
from faceloom.curation.footage.video import FrameReader, probe, sample_indices
from faceloom.curation.samples import kept_sample
from faceloom.errors import UserError
from faceloom.landmarks.backend import BackendName, load_backend
from faceloom.landmarks.drawing import STYLES, draw
from faceloom.landmarks.face_reader import FaceReader
from faceloom.landmarks.record import to_crop
from faceloom.landmarks.smoothing import smooth
from faceloom.landmarks.stored import record_of
from faceloom.shards._format.finding import find_dataset
from faceloom.shards.schema import FPS, HEIGHT, WIDTH
from faceloom.shards.video import decode_video
from faceloom.storage._whole_files import write_atomic
from faceloom.storage.location import AnyPath, location
from faceloom.storage.overwriting import refuse_foreign

Mode = Literal["self", "relative", "cross"]


def render_clip(
    dataset: AnyPath,
    clip: str,
    out: AnyPath,
    mode: Mode = "self",
    reference: str | None = None,
    style: str = "a1_3d",
    smoothed: bool = False,
) -> None:
    """Write ``out``: the frames of a kept clip beside its landmarks, 480×720 each, at the sample's frame rate.

    The landmark backend is the one that the dataset was curated with. In mode ``relative``, ``reference`` is the number of a
    frame of the clip (default: the sample's reference frame). In mode ``cross``, it names another kept clip, whose reference
    frame is used. The reference is shown between the frames and the landmarks. Frames that only repeat the clip's last one
    are left out. Raises :class:`UserError`.
    """
    dataset = find_dataset(dataset)
    out = location(out)
    _check_style(style)
    check_writable(out)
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
                f"--reference {reference} cannot be used with --mode self; leave it out, or choose another mode"
            )
        points_px = to_crop(backend.own(record), meta["source_wh"], meta["crop_xywh"], (WIDTH, HEIGHT))
        pictures: list[Picture] = []
    else:
        target, frame = _reference(dataset, sample, mode, reference)
        window = target["meta.json"]
        # For a reference in the same clip, use the record at hand. It may be smoothed, and then the reference must be
        # smoothed too.
        face = record if target is sample else record_of(target)
        points = backend.onto(record, face.frames(slice(frame, frame + 1)))
        points_px = to_crop(points, window["source_wh"], window["crop_xywh"], (WIDTH, HEIGHT))
        pictures = [decode_video(target["video.mp4"])[frame]]
    panels = (
        np.concatenate([shown, *pictures, draw(px, HEIGHT, WIDTH, style)], axis=1)
        for shown, px in zip(video, points_px, strict=True)
    )
    _write(out, panels, meta["fps"])


def retarget(
    portrait: AnyPath,
    driving: AnyPath,
    out: AnyPath,
    style: str = "a1_3d",
    smoothed: bool = False,
    backend_name: BackendName = "mediapipe",
    report: Callable[[str], None] = lambda _line: None,
) -> None:
    """Write ``out``: the frames of ``driving``, the portrait, and its landmarks moving like the person in the driving video.

    The driving video is sampled at 12 fps. Gaps of up to three frames without a face are filled; longer ones show no
    landmarks. All pictures have 480 lines. ``report`` gets progress and notes. Frames are decoded again instead of being
    kept, so that memory does not grow with the length of the video. Raises
    :class:`UserError` that names the file if one cannot be read or shows no face.
    """
    portrait = location(portrait)
    driving = location(driving)
    out = location(out)
    _check_style(style)
    check_writable(out)
    refuse_foreign(out, is_video, inputs=(portrait, driving))
    image = read_image(portrait)
    with FaceReader(backend_name, "faceloom landmarks retarget") as reader:
        with naming(portrait, "portrait"):
            reference, _ = find_portrait(image, reader)
        with naming(driving, "driving"):
            probed = probe(str(driving))
            shown = sample_indices(probed.pts_s, FPS)
            report(f"finding the face in {len(shown)} frames of {driving}, {FPS} per second")
            casting = DrivingFaceSelector(lambda: FrameReader(probed).frames(shown), FPS, reader)
            driver = casting.read()
        for note in casting.describe(driving, driver, reference):
            report(f"note: {note}")
        backend = reader.backend
    report(f"found it in {int(driver.found.sum())} of {len(driver)} frames; drawing the landmarks")
    if smoothed:
        driver = smooth(driver)
    still = scaled(image)
    height, width = still.shape[:2]
    points_px = backend.onto(driver, reference) * np.array([width, height], np.float32)
    panels = (
        np.concatenate([scaled(frame), still, draw(px, height, width, style)], axis=1)
        for frame, px in zip(FrameReader(probed).frames(shown), points_px, strict=True)
    )
    _write(out, panels, FPS)


def _reference(dataset: Path, sample: dict[str, Any], mode: Mode, reference: str | None) -> tuple[dict[str, Any], int]:
    """The sample whose face is animated, and the number of its reference frame."""
    if mode == "cross":
        if reference is None:
            raise UserError("--mode cross needs --reference with the id or source key of another kept clip")
        target = kept_sample(dataset, reference)
        return target, target["meta.json"]["reference_frame"]
    frames = sample["meta.json"]["n_valid"]
    if reference is None:
        return sample, sample["meta.json"]["reference_frame"]
    if not reference.isdecimal() or int(reference) >= frames:
        raise UserError(
            f"--reference {reference} is not a frame of the clip; with --mode relative, give a number from 0 to {frames - 1}"
        )
    return sample, int(reference)


def scaled(image: Picture) -> Picture:
    """The picture resized to 480 lines. Its width is even, because H.264 with 4:2:0 chroma needs that."""
    height, width = image.shape[:2]
    even = max(2, round(width * HEIGHT / height / 2) * 2)
    method = cv2.INTER_AREA if height > HEIGHT else cv2.INTER_CUBIC
    return np.asarray(cv2.resize(image, (even, HEIGHT), interpolation=method))


def _write(out: Path, frames: Iterable[Picture], fps: float) -> None:
    video = encode_sample(frames, fps, None, SampleVideoConfig())
    try:
        write_atomic(out, video)
    except OSError as error:
        raise UserError(f"cannot write {out}: {error.strerror}; choose another --out") from None


def _check_style(style: str) -> None:
    if style not in STYLES:
        raise UserError(f"there is no drawing style {style!r}; choose one of {', '.join(STYLES)}")
