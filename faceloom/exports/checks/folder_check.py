"""Check a folder of training videos against the rules of a trainer's data loader, before the training starts.

The folder need not be a Faceloom export. Videos are measured by their headers and packet timestamps, and are decoded
only on request. A *bucket* is one of the sizes to which the trainer scales and crops its videos.

``target.loader`` describes the trainer's data loader. Its text fields, such as ``on_broken_row`` (for a missing or
unreadable file), ``on_short_video`` and ``no_caption``, are effects: phrases that continue "the trainer ..." in a
fault. Some are empty if the case cannot arise for that trainer, and so also serve as flags.
"""

import filecmp
import math
import warnings
from bisect import bisect_right
from collections.abc import Callable, Iterator, Mapping
from dataclasses import replace
from functools import lru_cache
from pathlib import Path
from typing import Any

import numpy as np
from PIL import Image

from faceloom.errors import UserError
from faceloom.exports.checks.alignment import find_alignment_fault
from faceloom.exports.checks.audio_levels import measure_audio_levels
from faceloom.exports.checks.decord_trial import DecordTrial
from faceloom.exports.checks.folders import listings
from faceloom.exports.checks.listing import Listing
from faceloom.exports.checks.reference_faults import (
    find_mixed_reference_fault,
    find_reference_list_faults,
    find_voice_reference_faults,
)
from faceloom.exports.checks.repeats import find_repeat_fault
from faceloom.exports.checks.tracks import VoiceFaultFinder, find_audio_track_faults
from faceloom.exports.checks.voice_faults import find_voice_faults
from faceloom.exports.targets.frames import Frames
from faceloom.exports.targets.loader import AT_START, ON_ROW
from faceloom.exports.targets.rows import IMAGE_SUFFIXES, Fault, Row
from faceloom.exports.targets.target import TEXTS, ClipPart, Target
from faceloom.exports.tars.check import check_shards
from faceloom.shards.reading.decord_reader import import_decord
from faceloom.storage.location import AnyPath, location
from faceloom.video.errors import VideoError
from faceloom.video.files.given_files import image_size
from faceloom.video.probe import probe, skim

_FPS_TOLERANCE = 0.005
"""The fraction by which a video's frame rate may deviate, so that 23.976 and 29.97 pass as 24 and 30."""
_ASPECT_TOLERANCE = 0.01
"""The fraction by which two aspect ratios may differ and still count as equal."""
_MAX_CROPPED_FRACTION = 0.1
"""The fraction of a frame that the trainer may crop to fit it into its resolution bucket."""
_MAX_UPSCALE = 1.1
"""The factor by which the trainer may enlarge a frame to fit it into its resolution bucket."""
_COMMON_SHAPE_AREA_PX = 512 * 512
"""The area of the single shape to which a trainer with ``one_shape`` scales all videos."""
_WRONG_SPEED_EFFECT = "learns the wrong speed of motion"
_skim = lru_cache(maxsize=256)(skim)
"""A cached :func:`skim`, because many rows may share a video."""


def check(
    given: AnyPath,
    target: Target,
    frames: Frames | None,
    *,
    decord: bool = False,
    repeats: bool = False,
    speech: bool = False,
) -> Iterator[Row]:
    """Yield each row that the trainer would read, with all its faults and without its cells.

    If the target stores its clips in tar shards, the shards are checked instead.

    Args:
        given: A folder, a list file, or the trainer's configuration file.
        frames: How many frames are trained on. If None, the configuration or the model's usual number applies.
        decord: Also decode the videos with decord, in another process.
        repeats: Also search the trained frames for repeated ones, check the face's alignment, and decode the stills.
        speech: Also search the audio for a voice, if the model trains on audio.

    Raises:
        UserError: During iteration, if there is nothing to read, a file is inaccessible, the model does not accept the
            number of frames, or decord is requested but not available.
    """
    given = location(given)
    if target.packed:
        yield from check_shards(given)
        return
    _skim.cache_clear()  # The files may have changed since the last check.

    # Some trainers need all rows to agree in the shape of their reference images, or in having references at all. These
    # hold the first row of each kind.
    row_by_shape: dict[tuple[int, int], str] = {}
    row_by_has_references: dict[bool, str] = {}
    trial = DecordTrial(target.loader.on_broken_row) if decord else None
    try:
        for listing in listings(given, target, frames):
            for row in listing.rows:
                if row.cells and (still_path := _find_still(row.cells, listing)):
                    still_faults = _check_still(still_path, row.cells, listing, decode=repeats)
                    yield Row(_format_row_name(row, listing), None, (*row.faults, *still_faults))
                    continue
                faults = (
                    ()
                    if row.cells is None
                    else (
                        *_check_cells(row.cells, listing, speech),
                        *_check_reference_shape(row, listing, row_by_shape),
                    )
                )

                # With `loader.references`, a row may list images, videos and audio that its prompt refers to.
                if target.loader.references and row.cells:
                    faults += tuple(
                        find_mixed_reference_fault(row.cells, _format_row_name(row, listing), row_by_has_references)
                    )
                if trial and row.cells:
                    faults += tuple(_check_with_decord(row.cells, listing, trial))
                if repeats and row.cells:
                    faults += tuple(_check_frames(row.cells, listing))
                yield Row(_format_row_name(row, listing), None, (*row.faults, *faults))
    except OSError as error:
        raise UserError(f"{error.filename or given} cannot be read ({error.strerror}); fix its permissions") from None
    finally:
        if trial:
            trial.close()


def wants_decord(target: Target, note: Callable[[str], object]) -> bool:
    """Return whether the trainer reads videos with decord, and decord is available here.

    Args:
        note: Receives a line for the user if the trainer uses decord, but it is not available.
    """
    if target.loader.decord:
        try:
            import_decord()
        except UserError as error:
            note(f"note: this trainer reads videos with decord, but the check cannot test them with it: {error}")
            return False
    return target.loader.decord


def _find_still(cells: Mapping[str, Any], listing: Listing) -> Path | None:
    """Return the path in a row's video column if it is an image and the listing allows stills. Otherwise return None."""
    video_cell = next((cells.get(column) for column, part in listing.target.columns.items() if part == "video"), None)
    return (
        listing.root / str(video_cell)
        if listing.stills and Path(str(video_cell)).suffix.lower() in IMAGE_SUFFIXES
        else None
    )


def _check_still(path: Path, cells: Mapping[str, Any], listing: Listing, *, decode: bool) -> Iterator[Fault]:
    """Yield the faults of a still's caption and image. The trainers read images with Pillow, so its limits apply.

    Args:
        decode: Decode the pixels, instead of reading only the header.
    """
    target = listing.target
    yield from _check_cells(
        cells, replace(listing, target=replace(target, columns={"caption": "caption"})), speech=False
    )
    try:
        with warnings.catch_warnings(action="ignore"), Image.open(path, formats=("JPEG", "PNG", "WEBP")) as image:
            if decode:
                image.load()
    except (OSError, ValueError, SyntaxError, Image.DecompressionBombError) as error:
        yield Fault(f"the image cannot be read ({error})", target.loader.on_broken_row, "restore the file")


def _check_with_decord(cells: Mapping[str, Any], listing: Listing, trial: DecordTrial) -> Iterator[Fault]:
    """Yield a fault for each video of a row that decord misreads. Masks are not checked."""
    for column, part in listing.target.columns.items():
        if part in ("video", "face", "pose", "driver", "control") and isinstance(cells.get(column), str):
            try:
                # Read the header first, because decord would also open playlists and the files that they name.
                video = _VideoInfo(column, listing.root / cells[column])
            except VideoError, UserError, ValueError:
                continue  # An unreadable video is reported as a separate fault.
            if fault := trial.fault(str(video.path.absolute()), video.frames):
                yield replace(fault, what=f"{column}: {fault.what}")


def _check_frames(cells: Mapping[str, Any], listing: Listing) -> Iterator[Fault]:
    """Yield a fault if too many of the trained frames of a row's video repeat the frame before, and one if the trainer
    needs an aligned face that the video lacks.
    """
    face_crop = listing.target.face_crop
    unaligned_effect = listing.target.loader.on_unaligned_face
    for column, part in listing.target.columns.items():
        if part == "video" and isinstance(cells.get(column), str):
            try:
                video = _VideoInfo(column, listing.root / cells[column])
            except VideoError, UserError, ValueError:
                continue  # An unreadable video is reported as a separate fault.
            # A frame rate below the trainer's is also a separate fault, so it must not count as repeats here.
            fps = video.fps if listing.target.loader.any_rate else min(video.fps, listing.fps)
            if fault := find_repeat_fault(
                video.path, _count_needed_frames(video, _choose_trained_length(video, listing)), fps
            ):
                yield replace(fault, what=f"{column}: {fault.what}")
            if (
                face_crop
                and unaligned_effect
                and (fault := find_alignment_fault(video.path, face_crop, unaligned_effect))
            ):
                yield replace(fault, what=f"{column}: {fault.what}")


def _format_row_name(row: Row, listing: Listing) -> str:
    """Return a row's name for messages. If that is only a row number, the path of its video is appended."""
    video_column = next((column for column, part in listing.target.columns.items() if part == "video"), "")
    video_name = (row.cells or {}).get(video_column)
    return (
        f"{row.name}, {video_name}"
        if row.name.startswith("row ") and isinstance(video_name, str) and video_name
        else row.name
    )


def _check_cells(cells: Mapping[str, Any], listing: Listing, speech: bool) -> Iterator[Fault]:
    """Yield the faults of a row's cells and of the files that they name.

    Args:
        speech: Also search the audio for a voice, if the model trains on audio.
    """
    target = listing.target
    loader = target.loader

    def check_voice(path: Path, name: str, seconds: float) -> Iterator[Fault]:
        if speech and target.uses_audio:
            caption = next((cells.get(column) for column, part in target.columns.items() if part == "caption"), "")
            yield from find_voice_faults(path, name, seconds, caption, stereo=target.track is not None)

    # `loader.constants` are the further columns that the trainer's list has, with their values.
    if "type" in loader.constants and cells.get("type") != loader.constants["type"]:
        yield Fault('type is not "video"', loader.on_wrong_type, 'write "type": "video"')
    # Without a list, captions are in files next to the videos, and a missing one has already been reported.
    required_columns = [column for column, part in target.columns.items() if part != "caption" or loader.lists]
    missing_columns = [column for column in required_columns if column not in cells]
    if missing_columns:
        yield Fault(f"{', '.join(missing_columns)} missing", loader.on_broken_row, "add the missing columns")

    # Check the video first, because the other files are compared with it.
    video: _VideoInfo | None = None
    for column, part in sorted(target.columns.items(), key=lambda item: item[1] != "video"):
        value = cells.get(column)
        if column not in cells or (value is None and column in target.nullable):
            continue
        if not isinstance(value, str):
            description = "null (in a CSV file, NA and None also count as null)" if value is None else "not a string"
            effect = loader.no_caption or ON_ROW if part in TEXTS else loader.on_broken_row
            yield Fault(f"{column} is {description}", effect, "use a string")
        elif not value.strip():
            yield Fault(
                f"{column} is empty", loader.empty_caption if part in TEXTS else loader.on_broken_row, "fill it in"
            )
        elif part not in TEXTS and value.startswith(("http://", "https://")):
            yield Fault(f"{column} is a URL", "downloads it every time, or fails", "download the file")
        elif part not in TEXTS and "\0" in value:
            yield Fault(f"{column}: the path has a null byte", loader.on_broken_row, "correct it or delete the row")
        elif part not in TEXTS:
            try:
                if part == "video":
                    video = _VideoInfo(column, listing.root / value)
                    listing = _choose_trained_length(video, listing)
                    yield from _check_main_video(video, cells, listing, check_voice)
                else:
                    yield from _check_companion_file(column, part, listing.root / value, video, listing, check_voice)
            except (VideoError, UserError, ValueError) as error:
                # The text before the last semicolon says what is wrong. The advice after it is meant for other
                # commands.
                problem = str(error).rpartition(";")[0] or str(error)
                yield Fault(f"{column}: {problem}", loader.on_broken_row, "restore the file or delete the row")
    if loader.references:
        yield from find_reference_list_faults(cells, listing.folder, video.path if video else None, check_voice)


def _check_reference_shape(row: Row, listing: Listing, row_by_shape: dict[tuple[int, int], str]) -> Iterator[Fault]:
    """Yield a fault if the trainer needs one shape for all reference images, and this row's differs from the first one
    seen.

    Args:
        row_by_shape: The name of the first row with each shape so far. This row's shape is added.
    """
    cells = row.cells or {}
    column = next((column for column, part in listing.target.columns.items() if part == "reference"), "")
    if not listing.target.loader.one_shape or not isinstance(cells.get(column), str):
        return
    try:
        width, height = image_size(listing.root / cells[column])
    except UserError, ValueError:
        return  # An unreadable image is reported as a separate fault.

    # Compare the shapes as the trainer sees them: scaled to a common area, and rounded down to multiples of 16 px.
    scale = math.sqrt(_COMMON_SHAPE_AREA_PX / (width * height))
    shape = int(width * scale) // 16 * 16, int(height * scale) // 16 * 16
    row_by_shape.setdefault(shape, row.name)
    first_shape, first_row = next(iter(row_by_shape.items()))
    if shape != first_shape:
        problem = (
            f"{column} has the aspect ratio {shape[0]}x{shape[1]}, but that of {first_row} has "
            f"{first_shape[0]}x{first_shape[1]}"
        )
        yield Fault(problem, AT_START, "crop all reference images to the same aspect ratio")


class _VideoInfo:
    """The size and timing of a video, read without decoding it.

    Attributes:
        column: The column that names the video, for messages.
        ending: The file's suffix, in lower case.
        frames: The number of frames.
        fps: The mean frame rate, or 0 if the video has no duration.
        steady: Whether every frame is within one frame interval of where a constant rate would put it.

    Raises:
        VideoError: If the video cannot be read.
    """

    def __init__(self, column: str, path: Path) -> None:
        self.column = column
        self.path = path
        self.ending = path.suffix.lower()
        self.width, self.height, times_s = _skim(str(path))
        self.frames = len(times_s)
        self.start_s = float(times_s[0])
        duration_s = float(times_s[-1] - times_s[0])
        self.fps = (self.frames - 1) / duration_s if duration_s > 0 else 0.0
        constant_rate_times_s = times_s[0] + np.arange(self.frames) * (duration_s / max(self.frames - 1, 1))
        self.steady = self.fps == 0 or float(np.abs(times_s - constant_rate_times_s).max()) <= 1 / self.fps


def _check_main_video(
    video: _VideoInfo, cells: Mapping[str, Any], listing: Listing, check_voice: VoiceFaultFinder
) -> Iterator[Fault]:
    """Yield the faults of the video that is trained on: in its format, length, geometry, audio and stated size."""
    target = listing.target
    num_trained = listing.frames
    length_text = f"{video.column} has {video.frames} frames"
    yield from _check_format_and_rate(video, listing)

    num_needed = _count_needed_frames(video, listing)

    # A trainer with `trains_middle` uses only the middle four fifths of a video. One with `spreads` samples its frames
    # from the whole video, so a video that is too long is a fault too.
    if video.frames < num_needed:
        detail = f", of which the middle {video.frames * 4 // 5} are used" if target.trains_middle else ""
        yield Fault(
            f"{length_text}{detail}, but needs {num_needed}",
            target.loader.on_short_video,
            "use a longer video" + ", or train on fewer frames (--frames)" * (not target.face_crop),
        )
    elif target.loader.spreads and video.frames > num_needed:
        yield Fault(
            f"{length_text} instead of {num_needed}",
            f"samples {num_trained} frames from the whole video, which speeds it up",
            f"trim it to {num_needed} frames",
        )
    yield from _check_geometry(video, listing)

    # `loader.on_missing_audio` is set for trainers that learn from the video's audio.
    if target.loader.on_missing_audio:
        audio_cell = cells.get(target.loader.audio_column)
        audio_path = listing.root / audio_cell if isinstance(audio_cell, str) else None
        seconds = min(video.frames, num_needed) / (video.fps or listing.fps)
        yield from find_audio_track_faults(video.path, audio_path, video.start_s, seconds, target.loader, check_voice)

    # Some trainers' lists state each video's size, which then decides the shape to which it is cropped.
    if "width" in target.loader.constants and cells.get("width") is not None and cells.get("height") is not None:
        try:
            stated_size = int(cells["width"]), int(cells["height"])
        except TypeError, ValueError:
            yield Fault("width and height are not integers", "skips it", "set them to the video's size in pixels")
            return
        if not _have_same_aspect(stated_size, (video.width, video.height)):
            problem = (
                f"width and height are {stated_size[0]}x{stated_size[1]}, but the video is {video.width}x{video.height}"
            )
            yield Fault(problem, "crops it to the wrong aspect ratio", "set them to the video's size")


def _check_geometry(video: _VideoInfo, listing: Listing) -> Iterator[Fault]:
    """Yield the faults in how the trainer would rotate, crop and scale a video."""
    # `sideways` means that the trainer ignores a video's rotation tag.
    if listing.target.loader.sideways and (degrees := probe(str(video.path)).rotation_deg):
        problem = f"{video.column} has a rotation tag of {min(degrees, 360 - degrees)}°"
        yield Fault(problem, "ignores the tag, and learns rotated faces", "re-encode it with the rotation applied")

    # The bucket is None if the trainer's configuration is unknown, or keeps each video's aspect ratio.
    if listing.bucket is None:
        return

    # The trainer scales the video until it covers its resolution bucket, and crops the excess.
    num_resampled = round(video.frames * listing.fps / (video.fps or listing.fps))
    width, height = listing.bucket((video.width, video.height), num_resampled)
    min_scale, max_scale = sorted((width / video.width, height / video.height))
    problem = f"{video.column} is {video.width}x{video.height}, but its bucket is {width}x{height}"
    if (cropped_fraction := 1 - min_scale / max_scale) > _MAX_CROPPED_FRACTION:
        yield Fault(problem, f"crops off {100 * cropped_fraction:.0f} % of it", "add a bucket with its aspect ratio")
    elif max_scale > _MAX_UPSCALE:
        yield Fault(
            problem,
            f"upscales it {max_scale:.1f} times, and learns the blur",
            "use a smaller bucket, or a larger video",
        )


def _check_format_and_rate(video: _VideoInfo, listing: Listing) -> Iterator[Fault]:
    """Yield the faults in a video's file type and frame rate."""
    fps = listing.fps
    loader = listing.target.loader
    if loader.videos and video.ending not in loader.videos:
        problem = f"is a {video.ending} file" if video.ending else "has no file extension"
        yield Fault(f"{video.column} {problem}", loader.on_broken_row, "convert it to MP4")

    # `loader.on_low_fps` is set for trainers that resample videos, so for them a higher frame rate is fine. Those with
    # `counts_time` resample by the mean rate, which is wrong if the rate varies. Of the other trainers, those with
    # `any_rate` pass each video's rate to the model, and the rest need the model's rate after their stride.
    if loader.on_low_fps:
        if video.fps < fps * (1 - _FPS_TOLERANCE):
            problem = f"{video.column} has {video.fps:.4g} fps instead of {fps:g}"
            yield Fault(problem, loader.on_low_fps, f"use a video with {fps:g} fps")
        elif loader.counts_time and not video.steady:
            yield Fault(
                f"{video.column} has a variable frame rate",
                _WRONG_SPEED_EFFECT,
                f"convert it to a constant {fps:g} fps",
            )
    elif (
        video.fps
        and not loader.any_rate
        and abs(video.fps / _get_frame_stride(video, listing) / fps - 1) > _FPS_TOLERANCE
    ):
        problem = f"{video.column} has {video.fps:.4g} fps instead of {fps:g}"
        yield Fault(problem, _WRONG_SPEED_EFFECT, f"convert it to {fps:g} fps")
    elif not video.steady:
        yield Fault(
            f"{video.column} has a variable frame rate",
            _WRONG_SPEED_EFFECT,
            f"convert it to a constant {fps:g} fps",
        )


def _choose_trained_length(video: _VideoInfo, listing: Listing) -> Listing:
    """Return the listing with ``frames`` set to the longest of its lengths that the video provides, or unchanged if no
    longer one fits.

    A listing starts with its shortest length in ``frames``, and has the others in ``longer``, in ascending order.
    """
    num_fitting = bisect_right(
        listing.longer, video.frames, key=lambda length: _count_needed_frames(video, replace(listing, frames=length))
    )
    return replace(listing, frames=listing.longer[num_fitting - 1]) if num_fitting else listing


def _count_needed_frames(video: _VideoInfo, listing: Listing) -> int:
    """Return how many frames the video must have, at its own frame rate, to provide the listing's number of trained
    frames.
    """
    # `count_written_frames` adds the frames at both ends that some trainers skip.
    frames = listing.target.count_written_frames(listing.frames)

    # This trainer resamples by the mean frame rate and rounds the count down, so the video must last as long as all
    # frames.
    if listing.target.loader.counts_time and video.fps:
        return math.ceil(frames * video.fps / listing.fps - 0.05)  # Matroska rounds its timestamps.

    # Other trainers that resample need only the time from the first frame to the last.
    if listing.target.loader.on_low_fps and video.fps > listing.fps * (1 + _FPS_TOLERANCE):
        return round((frames - 1) * video.fps / listing.fps) + 1
    return frames * _get_frame_stride(video, listing)


def _get_frame_stride(video: _VideoInfo, listing: Listing) -> int:
    """Return ``n`` if the trainer takes every n-th frame of this video, and 1 if it does not use strides."""
    return max(1, round(video.fps / listing.fps)) if listing.target.loader.strides else 1


def _check_companion_file(
    column: str, part: ClipPart, path: Path, video: _VideoInfo | None, listing: Listing, check_voice: VoiceFaultFinder
) -> Iterator[Fault]:
    """Yield the faults of a file that accompanies a row's video, such as its audio, reference image or pose video.

    Args:
        video: The row's video, or None if it cannot be read.
    """
    target = listing.target
    loader = listing.target.loader

    # A trainer with `same_numbers` reads these files at the frame indices that it drew for the video, so they must
    # cover all of it. Other trainers read each file from its start.
    min_frames = video.frames if video and loader.same_numbers else target.count_written_frames(listing.frames)
    size: tuple[int, int] | None = None
    if part == "sound":
        audio_levels = measure_audio_levels(path)
        min_duration_s = (min_frames - 1) / listing.fps
        if audio_levels.seconds < min_duration_s - 0.001:
            problem = f"{column} lasts {audio_levels.seconds:.2f} s, but needs {min_duration_s:.2f} s"
            yield Fault(problem, loader.short_sound, "use the audio of the whole video")
        if fault := audio_levels.find_level_fault(column):
            yield fault
        else:
            yield from check_voice(path, column, min_frames / listing.fps)
    elif part == "voice":
        yield from find_voice_reference_faults(path, column, video.path if video else None, check_voice)
    elif part == "points":
        yield from _check_pose_points(column, path, video)
    elif part == "meta":
        yield from target.trainer.check_meta(path, video.frames) if video else ()
    elif part in target.controls:
        yield from _check_control_video(column, path, video, listing)
    elif part == "reference":
        size = image_size(path)
    else:
        # This is a face video, a pose video, or a driver, in which somebody else makes the same motion.
        companion = _VideoInfo(column, path)
        yield from _check_format_and_rate(companion, listing)
        min_frames = max(min_frames, _count_needed_frames(companion, listing))
        if part == "driver" and video and _have_same_bytes(path, video.path):
            yield Fault(f"{column} is the video itself", "learns to copy it", "use another face with the same motion")
        if companion.frames < min_frames:
            problem = f"{column} has {companion.frames} frames, but needs {min_frames}"
            yield Fault(problem, loader.short_control, "make it as long as the video")
        size = (companion.width, companion.height) if part in ("pose", "driver") else None

    if (
        size
        and video
        and (loader.same_numbers or loader.one_shape)
        and not _have_same_aspect(size, (video.width, video.height))
    ):
        problem = f"{column} is {size[0]}x{size[1]}, but the video is {video.width}x{video.height}"
        effect = "distorts it" if loader.same_numbers else "adds black bars to the video"
        yield Fault(problem, effect, "crop it to the video's aspect ratio")


def _check_control_video(column: str, path: Path, video: _VideoInfo | None, listing: Listing) -> Iterator[Fault]:
    """Yield the faults of a control video or mask, whose frames the trainer pairs by index with those of the row's video.

    Args:
        video: The row's video, or None if it cannot be read.
    """
    loader = listing.target.loader

    # Some trainers also accept something other than a video here, such as an image or a folder of frames.
    if listing.target.trainer.is_control_substitute(path) and path.exists():
        return
    control = _VideoInfo(column, path)
    if video is None:
        return
    if (control.width, control.height) != (video.width, video.height):
        problem = f"{column} is {control.width}x{control.height}, but the video is {video.width}x{video.height}"
        yield Fault(problem, "scales or crops it, or stops", "make it the same size as the video")
    if control.frames != video.frames:
        effect = loader.short_control if control.frames < video.frames else "may pair the wrong frames, or stop"
        problem = f"{column} has {control.frames} frames, but the video has {video.frames}"
        yield Fault(problem, effect, "make it as long as the video")
    if control.fps and video.fps and abs(control.fps / video.fps - 1) > _FPS_TOLERANCE:
        problem = f"{column} has {control.fps:.4g} fps, but the video has {video.fps:.4g}"
        yield Fault(problem, "pairs frames from different times", "use the same frame rate as the video")


def _check_pose_points(column: str, path: Path, video: _VideoInfo | None) -> Iterator[Fault]:
    """Yield a fault if a NumPy file of pose points does not have one entry per frame of the video.

    Raises :class:`UserError` if it is not a complete NumPy file.
    """
    try:
        shape = np.lib.format.open_memmap(path, "r").shape
    except ValueError, EOFError, IsADirectoryError:
        raise UserError(f"{path} is not a complete NumPy file") from None
    if video and shape[:1] != (video.frames,):
        problem = f"{column} has the shape {shape}, but the video has {video.frames} frames"
        yield Fault(problem, "may pair frames with the wrong points", "store one set of points per frame")


def _have_same_bytes(path: Path, other_path: Path) -> bool:
    """Return whether two files have the same contents."""
    return path.stat().st_size == other_path.stat().st_size and filecmp.cmp(path, other_path, shallow=False)


def _have_same_aspect(size: tuple[int, int], other_size: tuple[int, int]) -> bool:
    """Return whether two ``(width, height)`` sizes have the same aspect ratio, within :data:`_ASPECT_TOLERANCE`."""
    return min(size) > 0 and abs(size[0] * other_size[1] / (size[1] * other_size[0]) - 1) <= _ASPECT_TOLERANCE
