"""Applies the rules of a trainer's loader to a folder that anybody made, before the training.

Videos are measured by their headers and the times of their packets. They are decoded only if that is asked for.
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

from faceloom.curation.footage.given_files import image_size
from faceloom.curation.footage.video import VideoError, probe, skim
from faceloom.errors import UserError
from faceloom.exports._checking.listening import measure_audio_levels
from faceloom.exports._checking.repeats import find_repeat_fault
from faceloom.exports._checking.tracks import VoiceFaultFinder, find_audio_track_faults
from faceloom.exports._checking.voice_faults import find_voice_faults
from faceloom.exports._packing.check import check_shards
from faceloom.exports._references.faults import (
    find_mixed_reference_fault,
    find_reference_list_faults,
    find_voice_reference_faults,
)
from faceloom.exports._targets.frames import Frames
from faceloom.exports._targets.loader import AT_START, ON_ROW
from faceloom.exports.decord_trial import DecordTrial
from faceloom.exports.folders import Listing, listings
from faceloom.exports.rows import _IMAGE_SUFFIXES, Fault, Row
from faceloom.exports.targets import TEXTS, Part, Target
from faceloom.shards._reading.decord_reader import import_decord
from faceloom.storage.location import AnyPath, location

_RATE = 0.005
"""By which share the rate of a video may differ: 23.976 and 29.97 pass as 24 and 30."""
_SHAPE = 0.01
_CROPPED, _ENLARGED = 0.1, 1.1
"""The share of a picture that its bucket may cut off, and the factor by which it may enlarge it."""
_PIXELS = 512 * 512
"""In the shape that a trainer gives to all videos, if its ``one_shape`` is set."""
_SPEED = "learns the wrong speed of motion"
_skim = lru_cache(maxsize=256)(skim)  # many rows may share a video, such as a black one


def check(
    given: AnyPath,
    target: Target,
    frames: Frames | None,
    *,
    decord: bool = False,
    repeats: bool = False,
    speech: bool = False,
) -> Iterator[Row]:
    """The rows of a folder or list, each with all its faults; its cells are dropped.

    With ``decord``, every video is also decoded with that package, in another process. With ``repeats``, the frames
    that are trained on are searched for those that repeat, and stills are decoded. With ``speech``, the audio of a
    model that trains on it is searched for the voice.
    Raises the errors of :func:`listings` and :class:`DecordTrial`, also while it is iterated over.
    """
    given = location(given)
    if target._packed:
        yield from check_shards(given)
        return
    _skim.cache_clear()  # files may have changed since the last check
    shapes: dict[tuple[int, int], str] = {}
    by_references: dict[bool, str] = {}
    trial = DecordTrial(target.loader.broken) if decord else None
    try:
        for listing in listings(given, target, frames):
            for row in listing.rows:
                if row.cells and (still := _find_still(row.cells, listing)):
                    of_still = _of_still(still, row.cells, listing, decode=repeats)
                    yield Row(_name(row, listing), None, (*row.faults, *of_still))
                    continue
                faults = (
                    ()
                    if row.cells is None
                    else (*_faults(row.cells, listing, speech), *_of_shape(row, listing, shapes))
                )
                if target.loader.references and row.cells:
                    faults += tuple(find_mixed_reference_fault(row.cells, _name(row, listing), by_references))
                if trial and row.cells:
                    faults += tuple(_of_decord(row.cells, listing, trial))
                if repeats and row.cells:
                    faults += tuple(_of_repeats(row.cells, listing))
                yield Row(_name(row, listing), None, (*row.faults, *faults))
    except OSError as error:
        raise UserError(f"{error.filename or given} cannot be read ({error.strerror}); fix its permissions") from None
    finally:
        if trial:
            trial.close()


def wants_decord(target: Target, note: Callable[[str], object]) -> bool:
    """Whether the trainer reads with decord, and it is installed here. If it is missing, ``note`` gets a line."""
    if target.loader.decord:
        try:
            import_decord()
        except UserError as error:
            note(f"note: this trainer reads with decord, but no video is tried with it: {error}")
            return False
    return target.loader.decord


def _find_still(cells: Mapping[str, Any], listing: Listing) -> Path | None:
    named = next((cells.get(column) for column, part in listing.target.columns.items() if part == "video"), None)
    return listing.root / str(named) if listing._stills and Path(str(named)).suffix.lower() in _IMAGE_SUFFIXES else None


def _of_still(path: Path, cells: Mapping[str, Any], listing: Listing, *, decode: bool) -> Iterator[Fault]:
    """The trainers read images with Pillow, so its limits count."""
    target = listing.target
    yield from _faults(cells, replace(listing, target=replace(target, columns={"caption": "caption"})), speech=False)
    try:
        with warnings.catch_warnings(action="ignore"), Image.open(path, formats=("JPEG", "PNG", "WEBP")) as image:
            if decode:
                image.load()
    except (OSError, ValueError, SyntaxError, Image.DecompressionBombError) as error:
        yield Fault(f"the image cannot be read ({error})", target.loader.broken, "restore the file")


def _of_decord(cells: Mapping[str, Any], listing: Listing, trial: DecordTrial) -> Iterator[Fault]:
    for column, part in listing.target.columns.items():
        if part in ("video", "face", "pose", "driver", "control") and isinstance(cells.get(column), str):
            try:
                # This comes first, because decord would also open playlists and what they name.
                video = _Video(column, listing.root / cells[column])
            except (VideoError, UserError, ValueError):
                continue  # which is a fault of its own
            if fault := trial.fault(str(video.path.absolute()), video.frames):
                yield replace(fault, what=f"{column}: {fault.what}")


def _of_repeats(cells: Mapping[str, Any], listing: Listing) -> Iterator[Fault]:
    for column, part in listing.target.columns.items():
        if part == "video" and isinstance(cells.get(column), str):
            try:
                video = _Video(column, listing.root / cells[column])
            except (VideoError, UserError, ValueError):
                continue  # which is a fault of its own
            # So is a rate below the trainer's.
            fps = video.fps if listing.target.loader.any_rate else min(video.fps, listing.fps)
            if fault := find_repeat_fault(video.path, _needed(video, _in_its_length(video, listing)), fps):
                yield replace(fault, what=f"{column}: {fault.what}")


def _name(row: Row, listing: Listing) -> str:
    """The row's name, and that of its video if it does not say so."""
    video = next((column for column, part in listing.target.columns.items() if part == "video"), "")
    shown = (row.cells or {}).get(video)
    return f"{row.name}, {shown}" if row.name.startswith("row ") and isinstance(shown, str) and shown else row.name


def _faults(cells: Mapping[str, Any], listing: Listing, speech: bool) -> Iterator[Fault]:
    target = listing.target
    loader = target.loader

    def of_voice(path: Path, name: str, seconds: float) -> Iterator[Fault]:
        if speech and target.hears:
            caption = next((cells.get(column) for column, part in target.columns.items() if part == "caption"), "")
            yield from find_voice_faults(path, name, seconds, caption, stereo=target.track is not None)

    if "type" in loader.constants and cells.get("type") != loader.constants["type"]:
        yield Fault('type is not "video"', loader.untyped, 'write "type": "video"')
    # The file beside a video is known to lack its caption.
    wanted = [column for column, part in target.columns.items() if part != "caption" or loader.lists]
    missing = [column for column in wanted if column not in cells]
    if missing:
        yield Fault(f"{', '.join(missing)} missing", loader.broken, "add what is missing")
    first: _Video | None = None
    for column, part in sorted(target.columns.items(), key=lambda item: item[1] != "video"):
        value = cells.get(column)
        if column not in cells or (value is None and column in target.nullable):
            continue
        if not isinstance(value, str):
            said = "null (in CSV, so are NA and None)" if value is None else "not a text"
            effect = loader.no_caption or ON_ROW if part in TEXTS else loader.broken
            yield Fault(f"{column} is {said}", effect, "write a text")
        elif not value.strip():
            yield Fault(f"{column} is empty", loader.empty_caption if part in TEXTS else loader.broken, "fill it in")
        elif part not in TEXTS and value.startswith(("http://", "https://")):
            yield Fault(f"{column} is a web address", "fetches it each time, or fails", "download the file")
        elif part not in TEXTS and "\0" in value:
            yield Fault(f"{column}: the path has a null byte", loader.broken, "correct it or delete the row")
        elif part not in TEXTS:
            try:
                if part == "video":
                    first = _Video(column, listing.root / value)
                    listing = _in_its_length(first, listing)
                    yield from _of_video(first, cells, listing, of_voice)
                else:
                    yield from _of_other(column, part, listing.root / value, first, listing, of_voice)
            except (VideoError, UserError, ValueError) as error:
                # The text before the last semicolon says what is wrong. The remedy after it is for other commands.
                what = str(error).rpartition(";")[0] or str(error)
                yield Fault(f"{column}: {what}", loader.broken, "restore the file or delete the row")
    if loader.references:
        yield from find_reference_list_faults(cells, listing._folder, first.path if first else None, of_voice)


def _of_shape(row: Row, listing: Listing, shapes: dict[tuple[int, int], str]) -> Iterator[Fault]:
    """The fault of a reference picture that has another shape than the first row's. ``shapes`` are those seen so far."""
    cells = row.cells or {}
    column = next((column for column, part in listing.target.columns.items() if part == "reference"), "")
    if not listing.target.loader.one_shape or not isinstance(cells.get(column), str):
        return
    try:
        width, height = image_size(listing.root / cells[column])
    except (UserError, ValueError):
        return  # which is a fault of its own
    scale = math.sqrt(_PIXELS / (width * height))
    shape = int(width * scale) // 16 * 16, int(height * scale) // 16 * 16
    shapes.setdefault(shape, row.name)
    first, name = next(iter(shapes.items()))
    if shape != first:
        what = f"{column} has the shape of {shape[0]}x{shape[1]}, that of {name} {first[0]}x{first[1]}"
        yield Fault(what, AT_START, "cut all to one shape")


class _Video:
    """What is known of a video. Raises :class:`VideoError` if it cannot be read."""

    def __init__(self, column: str, path: Path) -> None:
        self.column = column
        self.path = path
        self.ending = path.suffix.lower()
        self.width, self.height, times = _skim(str(path))
        self.frames = len(times)
        self.start_s = float(times[0])
        lasts = float(times[-1] - times[0])
        self.fps = (self.frames - 1) / lasts if lasts > 0 else 0.0
        steady = times[0] + np.arange(self.frames) * (lasts / max(self.frames - 1, 1))
        self.steady = self.fps == 0 or float(np.abs(times - steady).max()) <= 1 / self.fps


def _of_video(video: _Video, cells: Mapping[str, Any], listing: Listing, of_voice: VoiceFaultFinder) -> Iterator[Fault]:
    target = listing.target
    frames = listing.frames
    has = f"{video.column} has {video.frames} frames"
    yield from _of_any(video, listing)
    needed = _needed(video, listing)
    if video.frames < needed:
        why = f", of which the middle {video.frames * 4 // 5} are used" if target.trains_middle else ""
        yield Fault(
            f"{has}{why}, not {needed}", target.loader.short, "use a longer video, or train on fewer frames (--frames)"
        )
    elif target.loader.spreads and video.frames > needed:
        yield Fault(f"{has}, not {needed}", f"spreads {frames} over all of it, too fast", f"cut it to {needed}")
    yield from _of_picture(video, listing)
    if target.loader.mute:
        named = cells.get(target.loader.audio_column)
        listed = listing.root / named if isinstance(named, str) else None
        seconds = min(video.frames, needed) / (video.fps or listing.fps)
        yield from find_audio_track_faults(video.path, listed, video.start_s, seconds, target.loader, of_voice)
    if "width" in target.loader.constants and cells.get("width") is not None and cells.get("height") is not None:
        try:
            stated = int(cells["width"]), int(cells["height"])
        except (TypeError, ValueError):
            yield Fault("width and height are not whole numbers", "leaves it out", "write those of the video, in px")
            return
        if not _alike(stated, (video.width, video.height)):
            what = f"width and height are {stated[0]}x{stated[1]}, those of the video {video.width}x{video.height}"
            yield Fault(what, "cuts it to the wrong shape", "write those of the video")


def _of_picture(video: _Video, listing: Listing) -> Iterator[Fault]:
    """Faults of how the video is turned, cropped and scaled."""
    if listing.target.loader.sideways and (degrees := probe(str(video.path)).rotation_deg):
        what = f"{video.column} has a tag that turns it by {min(degrees, 360 - degrees)}°"
        yield Fault(what, "ignores it, and learns turned faces", "encode it again, upright")
    if listing.bucket is None:
        return
    frames = round(video.frames * listing.fps / (video.fps or listing.fps))
    width, height = listing.bucket((video.width, video.height), frames)
    smaller, larger = sorted((width / video.width, height / video.height))
    what = f"{video.column} is {video.width}x{video.height}, its bucket {width}x{height}"
    if (lost := 1 - smaller / larger) > _CROPPED:
        yield Fault(what, f"cuts off {100 * lost:.0f} % of it", "add a bucket of its shape")
    elif larger > _ENLARGED:
        yield Fault(
            what, f"enlarges it {larger:.1f} times, and learns the blur", "take a smaller bucket, or a larger video"
        )


def _of_any(video: _Video, listing: Listing) -> Iterator[Fault]:
    fps = listing.fps
    loader = listing.target.loader
    if loader.videos and video.ending not in loader.videos:
        yield Fault(f"{video.column} is a {video.ending or 'nameless'} file", loader.broken, "convert it to MP4")
    if loader.repeats:
        if video.fps < fps * (1 - _RATE):
            what = f"{video.column} has {video.fps:.4g} frames per second, not {fps:g}"
            yield Fault(what, loader.repeats, f"make a video of {fps:g} per second")
        elif loader.counts_time and not video.steady:
            yield Fault(
                f"{video.column} has a variable frame rate", _SPEED, f"convert it to {fps:g} per second, constant"
            )
    elif video.fps and not loader.any_rate and abs(video.fps / _stride(video, listing) / fps - 1) > _RATE:
        what = f"{video.column} has {video.fps:.4g} frames per second, not {fps:g}"
        yield Fault(what, _SPEED, f"convert it to {fps:g} per second")
    elif not video.steady:
        yield Fault(f"{video.column} has a variable frame rate", _SPEED, f"convert it to {fps:g} per second, constant")


def _in_its_length(video: _Video, listing: Listing) -> Listing:
    """``listing`` with the longest of its lengths that ``video`` has."""
    fitting = bisect_right(listing.longer, video.frames, key=lambda each: _needed(video, replace(listing, frames=each)))
    return replace(listing, frames=listing.longer[fitting - 1]) if fitting else listing


def _needed(video: _Video, listing: Listing) -> int:
    """How many frames a video needs."""
    frames = listing.target.written(listing.frames)
    if listing.target.loader.counts_time and video.fps:
        return math.ceil(frames * video.fps / listing.fps - 0.05)  # Matroska's times are rounded
    if listing.target.loader.repeats and video.fps > listing.fps * (1 + _RATE):
        return round((frames - 1) * video.fps / listing.fps) + 1
    return frames * _stride(video, listing)


def _stride(video: _Video, listing: Listing) -> int:
    return max(1, round(video.fps / listing.fps)) if listing.target.loader.strides else 1


def _of_other(
    column: str, part: Part, path: Path, video: _Video | None, listing: Listing, of_voice: VoiceFaultFinder
) -> Iterator[Fault]:
    """Faults of a file that must fit the ``video``, which is None if it cannot be read."""
    target = listing.target
    loader = listing.target.loader
    least = video.frames if video and loader.same_numbers else target.written(listing.frames)
    size: tuple[int, int] | None = None
    if part == "sound":
        heard = measure_audio_levels(path)
        needed = (least - 1) / listing.fps
        if heard.seconds < needed - 0.001:
            what = f"{column} lasts {heard.seconds:.2f} s, not {needed:.2f}"
            yield Fault(what, loader.short_sound, "use the audio of the whole video")
        if fault := heard.find_level_fault(column):
            yield fault
        else:
            yield from of_voice(path, column, least / listing.fps)
    elif part == "voice":
        yield from find_voice_reference_faults(path, column, video.path if video else None, of_voice)
    elif part == "points":
        yield from _of_points(column, path, video)
    elif part in target._controls:
        yield from _of_control(column, path, video, listing)
    elif part == "reference":
        size = image_size(path)
    else:
        control = _Video(column, path)
        yield from _of_any(control, listing)
        least = max(least, _needed(control, listing))
        if part == "driver" and video and _same_file(path, video.path):
            yield Fault(f"{column} is the video itself", "learns to copy it", "use another face with the same motion")
        if control.frames < least:
            what = f"{column} has {control.frames} frames, not {least}"
            yield Fault(what, loader.short_control, "make it as long as the video")
        size = (control.width, control.height) if part in ("pose", "driver") else None
    if size and video and (loader.same_numbers or loader.one_shape) and not _alike(size, (video.width, video.height)):
        what = f"{column} is {size[0]}x{size[1]}, the video {video.width}x{video.height}"
        effect = "distorts it" if loader.same_numbers else "adds black bars to the video"
        yield Fault(what, effect, "cut it to the shape of the video")


def _of_control(column: str, path: Path, video: _Video | None, listing: Listing) -> Iterator[Fault]:
    """Faults of a control video or mask, whose frames are paired with those of ``video`` by their numbers."""
    loader = listing.target.loader
    if listing.target._trainer.is_control_substitute(path) and path.exists():
        return
    control = _Video(column, path)
    if video is None:
        return
    if (control.width, control.height) != (video.width, video.height):
        what = f"{column} is {control.width}x{control.height}, the video {video.width}x{video.height}"
        yield Fault(what, "scales or crops it, or stops", "make it in the size of the video")
    if control.frames != video.frames:
        effect = loader.short_control if control.frames < video.frames else "may pair the wrong frames, or stop"
        what = f"{column} has {control.frames} frames, the video {video.frames}"
        yield Fault(what, effect, "make it as long as the video")
    if control.fps and video.fps and abs(control.fps / video.fps - 1) > _RATE:
        what = f"{column} has {control.fps:.4g} frames per second, the video {video.fps:.4g}"
        yield Fault(what, "pairs frames of different times", "make it at the rate of the video")


def _of_points(column: str, path: Path, video: _Video | None) -> Iterator[Fault]:
    try:
        shape = np.lib.format.open_memmap(path, "r").shape
    except (ValueError, EOFError, IsADirectoryError):
        raise UserError(f"{path} is not a whole NumPy file") from None
    if video and shape[:1] != (video.frames,):
        what = f"{column} has the shape {shape}, the video {video.frames} frames"
        yield Fault(what, "may pair frames with the wrong points", "write the points of each frame")


def _same_file(one: Path, other: Path) -> bool:
    """Whether two files have the same bytes."""
    return one.stat().st_size == other.stat().st_size and filecmp.cmp(one, other, shallow=False)


def _alike(size: tuple[int, int], other: tuple[int, int]) -> bool:
    """Whether two pictures have the same shape."""
    return min(size) > 0 and abs(size[0] * other[1] / (size[1] * other[0]) - 1) <= _SHAPE
