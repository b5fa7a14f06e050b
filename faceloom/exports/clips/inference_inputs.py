"""Prepare the inference inputs for a model that was trained on the control videos of an export.

A *control video* shows a drawing of the face's landmarks. This module retargets the motion of a driving video onto a
portrait, and draws it with the frame rate, crop and line thickness of the export. These come from the export's record.
"""

import hashlib
import io
from collections.abc import Callable, Iterator
from pathlib import Path

import numpy as np
from PIL import Image, PngImagePlugin

from faceloom.curation.analysis.driving_face import DrivingFaceSelector
from faceloom.curation.analysis.photos import find_portrait
from faceloom.curation.character.config import CharacterConfig
from faceloom.curation.character.main_person import face_height_px
from faceloom.curation.crop.config import ExportConfig
from faceloom.curation.crop.export_crop import CropSubject, choose_export_crop
from faceloom.curation.crop.neighbours import boxes_to_array
from faceloom.curation.crop.window import head_boxes, render_window
from faceloom.errors import UserError
from faceloom.exports.clips.landmarks import MAX_GAP_S, write_control
from faceloom.exports.record import ExportRecord, read_record
from faceloom.exports.storage import read_bytes_if_exists
from faceloom.host.messages.plural import pluralize
from faceloom.landmarks.face_reader import FaceReader
from faceloom.landmarks.landmarker import Box, landmark_box
from faceloom.landmarks.mediapipe.block_means import block_means
from faceloom.landmarks.record import LandmarkRecord, interpolate_missing
from faceloom.landmarks.retargeting.travel import add_head_translation, forward_fill_indices
from faceloom.landmarks.smoothing import smooth
from faceloom.runtime.failures import make_write_error
from faceloom.shards.format.build_folder import EXPORT_RECORD_NAME
from faceloom.shards.schema import HEIGHT, WIDTH
from faceloom.storage.overwrite_guard import refuse_foreign
from faceloom.storage.whole_files import replacement, write_atomic
from faceloom.video.files.given_files import Picture, check_writable, name_file_in_errors, read_image
from faceloom.video.frame_reader import FrameReader
from faceloom.video.frame_times import sample_indices
from faceloom.video.mp4 import is_video
from faceloom.video.probe import probe

PrintLine = Callable[[str], None]
"""A function that shows one line to the user."""

_CHECKSUM_KEY = "faceloom"
"""The key of the PNG text chunk that holds the checksum of a portrait's pixels."""
_MIN_SHORT_SIDE_PX = 540
"""Large driving frames are downscaled, but their short side not below this. In 4K, the landmark model would skip pixels
of the face.
"""
_MAX_UPSCALE = 4 / 3
"""How much a portrait can be enlarged before it looks soft."""
_SAMPLE_CROP_CONFIG = ExportConfig(sizes=((WIDTH, HEIGHT),), framing="auto")
"""The size and framing for an export that has none of its own, and uses the crops of the dataset's samples."""


def retarget_for_export(
    export: Path, portrait: Path, driving: Path, out: Path, frames: int | None, smoothed: bool, report: PrintLine
) -> None:
    """Write a control video in which the portrait's face moves like the driving face, and the portrait in the same crop.

    Args:
        export: The export whose format is matched, or the build folder that contains it.
        out: The control video. The cropped portrait is written next to it, as ``NAME_portrait.png``.
        frames: The length of the control video. By default, it is the longest that the model accepts and the driving
            video provides, up to the length of the export's longest clips.
        smoothed: Whether to smooth the driving landmarks over time.
        report: Receives notes, and a line for each written file.

    Raises:
        UserError: If an input cannot be used, or an output cannot be written or would overwrite a file of the user.
    """
    record = _read_export_record(export)
    target = record.target
    if frames is not None and not target.accepts_frames(frames):
        raise UserError(f"--frames {frames}: the model accepts {target.lengths}, such as {record.frames}")
    check_writable(out)
    portrait_out = out.with_name(f"{out.stem}_portrait.png")
    # Only the portrait next to it distinguishes an earlier output of this command from an exported clip.
    refuse_foreign(out, lambda path: portrait_out.exists() and is_video(path), inputs=(portrait, driving))
    refuse_foreign(portrait_out, _is_unedited_portrait, inputs=(portrait, driving))

    # The target's `parts` are the kinds of file that each exported clip has.
    if not target.parts & {"control", "landmarks"}:
        report(f"note: {export} has no control videos; to train with them, export with --control landmarks")

    portrait_image = read_image(portrait)
    with FaceReader("mediapipe", "faceloom landmarks retarget") as reader:
        with name_file_in_errors(portrait, "portrait"):
            portrait_image = _crop_portrait(portrait_image, record.crops or _SAMPLE_CROP_CONFIG, reader, report)
            portrait_landmarks, _ = find_portrait(portrait_image, reader)
        with name_file_in_errors(driving, "driving"):
            motion = _read_motion(driving, portrait_landmarks, record, frames, reader, report)
    motion = smooth(motion) if smoothed else motion

    # Retarget the motion onto the portrait. A frame without a face holds the previous drawing.
    size = (portrait_landmarks.width, portrait_landmarks.height)
    has_face = np.asarray(np.isfinite(motion.points).all(axis=(1, 2)))
    if num_missing := int((~has_face).sum()):
        report(
            f"note: {driving} shows no face in {pluralize(num_missing, 'frame')}, so the previous drawing is repeated "
            "there"
        )
    frame_indices = forward_fill_indices(has_face)
    points_px = reader.backend.onto(motion, portrait_landmarks)[frame_indices] * np.array(size, np.float32)

    # `onto` transfers only the expression and the head's rotation, so add its translation and change of size.
    add_head_translation(points_px, motion, frame_indices, reader.backend, Box(0, 0, *size))

    try:
        with replacement(out) as stream:
            write_control(stream, "control", points_px, size, target.fps, record.line_thickness)
            write_atomic(portrait_out, _encode_portrait_png(portrait_image))
    except OSError as error:
        raise make_write_error(out, error, "choose another --out") from None
    report(f"{out}: {pluralize(len(frame_indices), 'frame')} at {target.fps} fps, width {size[0]}, height {size[1]}")
    report(f"{portrait_out}: the portrait, cropped to match")


def _read_export_record(export_or_build: Path) -> ExportRecord:
    """Read the record of an export, given its folder or that of its build. Raise :class:`UserError` if there is none."""
    try:
        for folder in (export_or_build, export_or_build / "export"):
            if read_bytes_if_exists(folder / EXPORT_RECORD_NAME) is not None:
                return read_record(folder)
    except OSError as error:
        raise UserError(f"--like {export_or_build}: cannot read this path: {error.strerror or error}") from None
    raise UserError(
        f"--like {export_or_build}: there is no {EXPORT_RECORD_NAME}; pass an export, or a build that was made with --for"
    )


def _crop_portrait(portrait: Picture, crops: ExportConfig, reader: FaceReader, report: PrintLine) -> Picture:
    """Crop the portrait around its largest face, as a clip would be framed.

    An image that already has one of the export's sizes is returned unchanged.
    """
    height, width = portrait.shape[:2]
    if (width, height) in crops.all_sizes:
        return portrait
    record, faces = find_portrait(portrait, reader)
    points = record.points
    box = landmark_box(points[0], width, height)
    face_px = float(face_height_px(points, width, height)[0])

    # `faces` includes the largest face itself. `continues` recognises it by the overlap or closeness of the boxes.
    other_boxes = [face.box for face in faces if not face.box.continues(box)]
    if other_boxes:
        report(f"note: the portrait shows {len(other_boxes) + 1} faces; using the largest")
    other_heads = [Box(*head) for head in head_boxes(boxes_to_array(other_boxes)).tolist()]

    # The crop may use the whole image, and should avoid the other people's heads.
    subject = CropSubject(boxes_to_array([box]), face_px, (0, 0, width, height), other_heads)
    crop = choose_export_crop(subject, crops, _MAX_UPSCALE, CharacterConfig().min_face_window_share)
    if crop.upscale > _MAX_UPSCALE:
        report(f"note: the portrait is enlarged {crop.upscale:.1f} times; a larger image would be sharper")
    if crop.part_inside(box) < 0.98:
        report("note: the crop cuts off part of the face; use a portrait with more room around the head")
    return render_window(portrait, crop)


def _read_motion(
    driving: Path,
    portrait: LandmarkRecord,
    record: ExportRecord,
    frames: int | None,
    reader: FaceReader,
    report: PrintLine,
) -> LandmarkRecord:
    """Return the landmarks of the driving face from the start of the video, measured as in an exported clip.

    Args:
        portrait: The portrait's landmarks. They are used only for notes to the user.
        frames: The number of frames to read, or None for the longest length that the model accepts, up to that of the
            export's longest clips.

    Raises:
        UserError: If the video is too short.
    """
    target = record.target
    probed = probe(str(driving))
    frame_indices = sample_indices(probed.pts_s, target.fps)

    # Find the longest length that the video provides and the model accepts, such as 4n + 1 frames.
    max_frames = max(filter(target.accepts_frames, range(len(frame_indices) + 1)), default=0)
    if max_frames < (frames or 2):
        requirement = f"--frames asks for {frames}" if frames else f"the model accepts {target.lengths}"
        raise UserError(f"it has only {pluralize(len(frame_indices), 'frame')} at {target.fps} fps, and {requirement}")
    if frames is None and max_frames > record.frames:
        report(
            f"note: using only the first {record.frames / target.fps:.1f} s of {driving}; to use all of it, add "
            f"--frames {max_frames}"
        )

    downscale_factor = max(1, min(probed.width, probed.height) // _MIN_SHORT_SIDE_PX)
    height, width = (side // downscale_factor * downscale_factor for side in (probed.height, probed.width))

    def decode() -> Iterator[Picture]:
        for frame in FrameReader(probed).frames(frame_indices[: frames or min(max_frames, record.frames)]):
            yield block_means(frame[:height, :width], downscale_factor) if downscale_factor > 1 else frame

    # The selector chooses the face to track. It fills no gaps here, because they are filled below, up to the same
    # duration as in an exported clip. `in_place` starts from the previous frame's landmarks where possible, instead of
    # running the detector.
    selector = DrivingFaceSelector(decode, target.fps, reader)
    motion = selector.read(max_gap=0, in_place=True)
    for note in selector.describe(driving, motion, portrait):
        report(f"note: {note}")
    return interpolate_missing(motion, int(MAX_GAP_S * target.fps))


def _encode_portrait_png(portrait: Picture) -> bytes:
    """Encode a portrait as a PNG that includes the checksum of its pixels, so that a retouched file counts as the user's."""
    png_info = PngImagePlugin.PngInfo()
    buffer = io.BytesIO()
    png_info.add_text(_CHECKSUM_KEY, hashlib.sha256(portrait.tobytes()).hexdigest())
    Image.fromarray(portrait).save(buffer, "PNG", pnginfo=png_info)
    return buffer.getvalue()


def _is_unedited_portrait(path: Path) -> bool:
    """Return whether a PNG file was written by :func:`_encode_portrait_png`, and still has the same pixels."""
    with Image.open(path, formats=["PNG"]) as image:
        return _CHECKSUM_KEY in image.info and image.info[_CHECKSUM_KEY] == hashlib.sha256(image.tobytes()).hexdigest()
