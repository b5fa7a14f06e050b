"""What a model that was trained on an export's control videos needs for inference: such a video, and its portrait."""

import hashlib
import io
from collections.abc import Callable, Iterator
from pathlib import Path

import numpy as np
from PIL import Image, PngImagePlugin

from faceloom.curation._analyse.driving import DrivingFaceSelector
from faceloom.curation._analyse.photos import find_portrait
from faceloom.curation.character._character import CharacterConfig, face_height_px
from faceloom.curation.crop._crop import CropConfig, head_boxes, render_window
from faceloom.curation.crop._export_crop import CropSubject, ExportConfig, choose_export_crop
from faceloom.curation.crop._neighbours import boxes_to_array
from faceloom.curation.footage.given_files import Picture, check_writable, naming, read_image
from faceloom.curation.footage.mp4 import is_video
from faceloom.curation.footage.video import FrameReader, probe, sample_indices
from faceloom.errors import UserError
from faceloom.exports._cutting.landmarks import _MAX_GAP_S, write_control
from faceloom.exports._record import RECORD, ExportRecord, read_record
from faceloom.exports._storage import read_bytes_if_exists
from faceloom.host._plural import pluralize
from faceloom.landmarks._travel import add_head_translation, forward_fill_indices
from faceloom.landmarks.block_means import block_means
from faceloom.landmarks.face_reader import FaceReader
from faceloom.landmarks.landmarker import Box, landmark_box
from faceloom.landmarks.record import LandmarkRecord, interpolate_missing
from faceloom.landmarks.smoothing import smooth
from faceloom.shards.schema import HEIGHT, WIDTH
from faceloom.storage._whole_files import replacement, write_atomic
from faceloom.storage.overwriting import refuse_foreign

Report = Callable[[str], None]

_MARK = "faceloom"
_SHORT_SIDE = 540  # of a driving frame, at least: the network would skip pixels of a face in 4K
_SAMPLES = ExportConfig(sizes=((WIDTH, HEIGHT),), framing="auto")


def retarget_for_export(
    export: Path, portrait: Path, driving: Path, out: Path, frames: int | None, smoothed: bool, report: Report
) -> None:
    """Write the control video ``out``, and beside it the ``portrait`` in the same crop. ``export`` may be its build.

    By default, there are as many ``frames`` as the model takes of ``driving``, up to those of the export's longest clips.
    Raises :class:`UserError`.
    """
    record = _read_export(export)
    target = record.target
    if frames is not None and not target.takes(frames):
        raise UserError(f"--frames {frames}: the model takes {target.lengths}, such as {record.frames}")
    check_writable(out)
    image = out.with_name(f"{out.stem}_portrait.png")
    # Only its portrait tells such a video from an exported clip.
    refuse_foreign(out, lambda path: image.exists() and is_video(path), inputs=(portrait, driving))
    refuse_foreign(image, _is_portrait, inputs=(portrait, driving))
    if not target.parts & {"control", "landmarks"}:
        report(f"note: {export} has no control videos; to train on some, export with --control landmarks")
    picture = read_image(portrait)
    with FaceReader("mediapipe", "faceloom landmarks retarget") as reader:
        with naming(portrait, "portrait"):
            picture = _frame_portrait(picture, record.crops or _SAMPLES, reader, report)
            face, _ = find_portrait(picture, reader)
        with naming(driving, "driving"):
            motion = _read_motion(driving, face, record, frames, reader, report)
    motion = smooth(motion) if smoothed else motion
    size = (face.width, face.height)
    seen = np.asarray(np.isfinite(motion.points).all(axis=(1, 2)))
    if lost := int((~seen).sum()):
        report(f"note: {driving} shows no face in {pluralize(lost, 'frame')}, where the drawing holds still")
    shown = forward_fill_indices(seen)
    points_px = reader.backend.onto(motion, face)[shown] * np.array(size, np.float32)
    add_head_translation(points_px, motion, shown, reader.backend, Box(0, 0, *size))
    try:
        with replacement(out) as stream:
            write_control(stream, "control", points_px, size, target.fps, record.line_thickness)
            write_atomic(image, _encode_portrait(picture))
    except OSError as error:
        raise UserError(f"cannot write {out}: {error.strerror}; choose another --out") from None
    report(f"{out}: {pluralize(len(shown), 'frame')} at {target.fps} per second, width {size[0]}, height {size[1]}")
    report(f"{image}: the portrait in the same crop")


def _read_export(given: Path) -> ExportRecord:
    try:
        for folder in (given, given / "export"):
            if read_bytes_if_exists(folder / RECORD) is not None:
                return read_record(folder)
    except OSError as error:
        raise UserError(f"--like {given}: cannot read it: {error.strerror or error}") from None
    raise UserError(f"--like {given}: there is no {RECORD}; name an export, or a build that was made with --for")


def _frame_portrait(picture: Picture, crops: ExportConfig, reader: FaceReader, report: Report) -> Picture:
    """Its largest face, framed like a clip. A picture in one of the export's sizes is taken as it is."""
    height, width = picture.shape[:2]
    if (width, height) in crops.all_sizes:
        return picture
    record, faces = find_portrait(picture, reader)
    points = record.points
    box = landmark_box(points[0], width, height)
    face_px = float(face_height_px(points, width, height)[0])
    others = [each.box for each in faces if not each.box.continues(box)]
    if others:
        report(f"note: the portrait shows {len(others) + 1} faces; the largest is taken")
    heads = [Box(*head) for head in head_boxes(boxes_to_array(others)).tolist()]
    subject = CropSubject(boxes_to_array([box]), face_px, (0, 0, width, height), heads)
    most = CropConfig().max_upscale
    crop = choose_export_crop(subject, crops, most, CharacterConfig().min_face_window_share)
    if crop.upscale > most:
        report(f"note: the portrait is enlarged {crop.upscale:.1f} times; a larger one would be sharper")
    if crop.part_inside(box) < 0.98:
        report("note: the crop cuts the face; take a portrait with more room around the head")
    return render_window(picture, crop)


def _read_motion(
    driving: Path,
    portrait: LandmarkRecord,
    record: ExportRecord,
    frames: int | None,
    reader: FaceReader,
    report: Report,
) -> LandmarkRecord:
    """The face from the video's start on, measured as in an exported clip."""
    target = record.target
    probed = probe(str(driving))
    shown = sample_indices(probed.pts_s, target.fps)
    most = max(filter(target.takes, range(len(shown) + 1)), default=0)
    if most < (frames or 2):
        needed = f"--frames asks for {frames}" if frames else f"the model takes {target.lengths}"
        raise UserError(f"it has only {pluralize(len(shown), 'frame')} at {target.fps} per second, and {needed}")
    if frames is None and most > record.frames:
        report(f"note: taking the first {record.frames / target.fps:.1f} s of {driving}; for all, add --frames {most}")
    block = max(1, min(probed.width, probed.height) // _SHORT_SIDE)
    height, width = (side // block * block for side in (probed.height, probed.width))

    def decode() -> Iterator[Picture]:
        for picture in FrameReader(probed).frames(shown[: frames or min(most, record.frames)]):
            yield block_means(picture[:height, :width], block) if block > 1 else picture

    casting = DrivingFaceSelector(decode, target.fps, reader)
    motion = casting.read(max_gap=0, in_place=True)
    for note in casting.describe(driving, motion, portrait):
        report(f"note: {note}")
    return interpolate_missing(motion, int(_MAX_GAP_S * target.fps))


def _encode_portrait(picture: Picture) -> bytes:
    """A PNG with the checksum of its pixels, so that a retouched one counts as the user's."""
    mark = PngImagePlugin.PngInfo()
    file = io.BytesIO()
    mark.add_text(_MARK, hashlib.sha256(picture.tobytes()).hexdigest())
    Image.fromarray(picture).save(file, "PNG", pnginfo=mark)
    return file.getvalue()


def _is_portrait(path: Path) -> bool:
    with Image.open(path, formats=["PNG"]) as image:
        return _MARK in image.info and image.info[_MARK] == hashlib.sha256(image.tobytes()).hexdigest()
