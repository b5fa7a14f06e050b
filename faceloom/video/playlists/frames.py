"""Treat numbered images as the frames of a video, and assemble them into one file.

PNG and JPEG files become the packets of that file without being re-encoded. The file is a NUT container. Its tags
record the size and checksum of the images, which identify the video, and the *gaps* where frames are missing.
"""

import io
import re
import warnings
from collections import Counter, defaultdict
from collections.abc import Iterable
from contextlib import suppress
from fractions import Fraction
from itertools import pairwise
from pathlib import Path
from statistics import median_low

import av
from PIL import Image

from faceloom.storage.archives.names import split_member_path
from faceloom.storage.disk_space import name_disk_fault
from faceloom.storage.storage_errors import TooLarge
from faceloom.storage.whole_files import file_names
from faceloom.video.containers import MAX_PIXELS
from faceloom.video.playlists.file_reader import ContentChecksum, Unusable, read_ahead, read_file
from faceloom.video.playlists.names import FRAME_NUMBER_PLACEHOLDER, has_image_suffix
from faceloom.video.playlists.scratch_container import create_scratch_container

MIN_FRAMES = 16
"""The minimum number of numbered images that count as a video."""
_FrameFormat = tuple[str, int, int]
"""The codec, width and height of a frame."""
_DIGITS = re.compile(r"[0-9]+")
_FORMATS = ("PNG", "JPEG", "WEBP", "BMP", "TIFF")
_PILLOW_ERRORS = (
    OSError,
    SyntaxError,
    ValueError,
    EOFError,
    IndexError,
    Image.DecompressionBombError,
)
"""The exceptions that Pillow raises for damaged or oversized images."""
_MAX_GAP_FRAMES = 10_000
"""The maximum distance between two consecutive frames, so that a stray number cannot add days to a video."""


def group_frames(names: Iterable[str]) -> dict[str, list[str]]:
    """Group the numbered images among the file names of one folder by their pattern.

    If names hold several numbers, the frame number is the last one that takes at least :data:`MIN_FRAMES` values, as in
    ``take2_{n}_512.png``. Groups with fewer than :data:`MIN_FRAMES` images are left out.
    """
    # Collect the names that differ only in their numbers.
    names_by_template = defaultdict(list)
    for name in names:
        if (
            has_image_suffix(name)
            and not name.startswith(".")
            and FRAME_NUMBER_PLACEHOLDER not in name
            and _DIGITS.search(name)
        ):
            names_by_template[_DIGITS.sub("0", name)].append(name)

    # In each collection, choose which of the numbers counts the frames. If none has enough values, the last is taken.
    groups = defaultdict(list)
    for similar_names in names_by_template.values():
        num_distinct_values = [len(set(column)) for column in zip(*map(_DIGITS.findall, similar_names), strict=True)]
        counter_index = max(
            range(len(num_distinct_values)), key=lambda index: (num_distinct_values[index] >= MIN_FRAMES, index)
        )
        for name in similar_names:
            start, stop = list(_DIGITS.finditer(name))[counter_index].span()
            groups[name[:start] + FRAME_NUMBER_PLACEHOLDER + name[stop:]].append(name)
    return {pattern: frame_names for pattern, frame_names in groups.items() if len(frame_names) >= MIN_FRAMES}


def order_frames(pattern: str, names: Iterable[str]) -> dict[int, str]:
    """Map frame indices, counted from 0, to the names that match ``pattern``.

    The median step between the numbers counts as one frame. A larger step leaves a gap in the indices.

    Raises:
        Unusable: If two names have the same number, or if the steps are too uneven for the numbers to count frames.
    """
    name_regex = re.compile("([0-9]+)".join(map(re.escape, pattern.split(FRAME_NUMBER_PLACEHOLDER, 1))))
    numbered_names = sorted((int(match[1]), name) for name in names if (match := name_regex.fullmatch(name)))
    steps = [after[0] - before[0] for before, after in pairwise(numbered_names)]
    usual_step = max(1, median_low(steps or [1]))
    frames = dict(enumerate(name for _, name in numbered_names[:1]))
    frame_index = 0
    for step, (_, name) in zip(steps, numbered_names[1:], strict=True):
        if not step:
            raise Unusable(f"has two frames with the same number, {frames[frame_index]} and {name}; remove one")
        # Round the step, because the numbers may be milliseconds.
        frame_index += min(max(1, round(Fraction(step, usual_step))), _MAX_GAP_FRAMES)
        frames[frame_index] = name

    # Refuse the sequence if more than a quarter of the steps differ from the usual one by more than a quarter.
    if 4 * sum(4 * abs(step - usual_step) > usual_step for step in steps) > len(steps):
        raise Unusable("is not numbered in even steps; if these images are video frames, number them without gaps")
    return frames


def list_frames(pattern: Path) -> dict[int, str]:
    """Map frame indices, counted from 0, to the names of the existing files that match a pattern.

    Raises:
        FileNotFoundError: If no file matches.
        Unusable: If the numbers do not count frames.
    """
    folder = pattern.parent

    # `split_member_path` recognises a path inside an archive, `ARCHIVE!/name`, whose folder is listed differently.
    names = {path.name for path in folder.iterdir()} if split_member_path(str(pattern)) else file_names(folder)
    if frames := order_frames(pattern.name, names):
        return frames
    raise FileNotFoundError(pattern)


def to_exact_fps(fps: float) -> Fraction:
    """Return a frame rate as a fraction. Values such as 29.97 and 23.98 become the exact NTSC rates."""
    # NTSC rates are 1000/1001 of a multiple of 6, such as 24, 30 or 60. The tolerance allows for two decimals.
    ntsc_fps = Fraction(round(fps) * 1000, 1001)
    return ntsc_fps if round(fps) % 6 == 0 and abs(ntsc_fps - fps) < 0.005 else Fraction(fps).limit_denominator(1000)


def join_frames(pattern: Path, fps: float, target: Path, scratch: Path, max_bytes: int) -> None:
    """Assemble numbered images into one video file.

    An image leaves a gap if it is damaged or too large, or if its size or format differs from that of most others.

    Args:
        pattern: The path of the images, with ``{n}`` for the frame number.
        fps: The frame rate.
        target: The file to write.
        scratch: A folder for temporary files.
        max_bytes: The size limit, both for the images and for the packets that are made from them.

    Raises:
        Unusable: If the images do not form a video.
        TooLarge: If the size limit is exceeded.
    """
    frames = list_frames(pattern)
    rate = to_exact_fps(fps)
    checksum = ContentChecksum(max_bytes)
    file_contents = read_ahead(pattern.parent, read_file, (pattern.parent / name for name in frames.values()))
    spooled_frames: list[tuple[int, int, int, _FrameFormat]] = []
    # The container's tags must be written first, but are only known after all frames have been read. So spool the
    # packets to a file, and record the frame index, offset, size and format of each.
    spool_path = scratch / "frames"
    with name_disk_fault(spool_path, spool_path), spool_path.open("w+b") as spool:
        for frame_index, data in zip(frames, file_contents, strict=True):
            checksum.add(data, f"{frame_index / rate}")
            if packed_frame := pack_frame(data):
                spooled_frames.append((frame_index, spool.tell(), spool.write(packed_frame[0]), packed_frame[1]))
            if spool.tell() > max_bytes:
                raise TooLarge
        frame_format = _choose_frame_format(Counter(frame[3] for frame in spooled_frames))
        spooled_frames = [frame for frame in spooled_frames if frame[3] == frame_format]
        gaps = [
            (before / rate, after / rate)
            for before, after in pairwise(frame[0] for frame in spooled_frames)
            if after > before + 1
        ]
        with create_scratch_container(target, checksum.identity, gaps) as container:
            stream = container.add_mux_stream(frame_format[0], rate=rate, width=frame_format[1], height=frame_format[2])
            stream.time_base = 1 / rate
            for frame_index, start, size, _ in spooled_frames:
                spool.seek(start)
                packet = av.Packet(spool.read(size))
                packet.stream = stream
                packet.time_base = 1 / rate
                packet.is_keyframe = True
                packet.pts = frame_index
                packet.dts = frame_index
                packet.duration = 1
                container.mux(packet)


def _choose_frame_format(format_counts: Counter[_FrameFormat]) -> _FrameFormat:
    """Return the most common frame format. Raise :class:`Unusable` if there is none, or if under 90% of the frames have
    it.
    """
    if not format_counts:
        raise Unusable(f"has no readable image with at most {MAX_PIXELS / 1e6:.0f} million pixels")
    frame_format, count = format_counts.most_common(1)[0]
    if count < 0.9 * format_counts.total():
        raise Unusable("has images of different sizes or formats; put the frames of each video into their own folder")
    return frame_format


def pack_frame(data: bytes) -> tuple[bytes, _FrameFormat] | None:
    """Return the video packet for an image file's bytes, with its codec, width and height.

    PNG and JPEG data is returned unchanged, and other formats are converted to PNG. Returns None if the image is
    damaged or too large.
    """
    with (
        suppress(*_PILLOW_ERRORS),
        warnings.catch_warnings(action="ignore"),
        Image.open(io.BytesIO(data), formats=_FORMATS) as image,
    ):
        width, height = image.size
        if width * height > MAX_PIXELS:
            return None
        if image.format == "PNG":
            image.verify()
            return data, ("png", width, height)
        if image.format in ("JPEG", "MPO"):
            # In a complete JPEG file, the end marker comes after the start of the last scan.
            is_complete = data.rfind(b"\xff\xd9") > data.rfind(b"\xff\xda")
            return (data, ("mjpeg", width, height)) if is_complete else None
        converted_image = image if image.mode in ("RGB", "L", "I;16", "I;16B") else image.convert("RGBA")
        converted_image.save(packet := io.BytesIO(), "PNG", compress_level=1)
        return packet.getvalue(), ("png", converted_image.width, converted_image.height)
    return None
