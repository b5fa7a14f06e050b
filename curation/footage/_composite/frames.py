"""Numbered pictures as the frames of a video. PNG and JPEG files become its packets as they are."""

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

from faceloom.curation.footage._composite.assembled import create_scratch_container
from faceloom.curation.footage._composite.names import FRAME_NUMBER_PLACEHOLDER, has_image_suffix
from faceloom.curation.footage._composite.reading import ContentChecksum, Unusable, read_ahead, read_file
from faceloom.curation.footage.containers import MAX_PIXELS
from faceloom.storage._archives.names import split_member_path
from faceloom.storage._whole_files import file_names
from faceloom.storage.transfers import TooLarge

MIN_FRAMES = 16
"""Fewer numbered pictures are not taken for a video."""
_Form = tuple[str, int, int]  # codec, width and height
_DIGITS = re.compile(r"[0-9]+")
_FORMATS = ("PNG", "JPEG", "WEBP", "BMP", "TIFF")
_FAULTS = (
    OSError,
    SyntaxError,
    ValueError,
    EOFError,
    IndexError,
    Image.DecompressionBombError,
)  # as Pillow raises them
_LONGEST_GAP = 10_000  # frames; a stray number must not add days to a video


def group_frames(names: Iterable[str]) -> dict[str, list[str]]:
    """The numbered pictures among the ``names`` of one folder, by their pattern.

    The last number that changes counts the frames: ``take2_{n}_512.png``.
    """
    shapes = defaultdict(list)
    for name in names:
        if (
            has_image_suffix(name)
            and not name.startswith(".")
            and FRAME_NUMBER_PLACEHOLDER not in name
            and _DIGITS.search(name)
        ):
            shapes[_DIGITS.sub("0", name)].append(name)
    groups = defaultdict(list)
    for alike in shapes.values():
        counts = [len(set(column)) for column in zip(*map(_DIGITS.findall, alike), strict=True)]
        place = max(range(len(counts)), key=lambda at: (counts[at] >= MIN_FRAMES, at))
        for name in alike:
            start, stop = list(_DIGITS.finditer(name))[place].span()
            groups[name[:start] + FRAME_NUMBER_PLACEHOLDER + name[stop:]].append(name)
    return {pattern: own for pattern, own in groups.items() if len(own) >= MIN_FRAMES}


def order_frames(pattern: str, names: Iterable[str]) -> dict[int, str]:
    """The ``names`` that fit ``pattern``, by their place in the video, from 0. The usual step of the numbers is one frame.

    Raises :class:`Unusable` if the numbers do not count frames.
    """
    fits = re.compile("([0-9]+)".join(map(re.escape, pattern.split(FRAME_NUMBER_PLACEHOLDER, 1))))
    numbered = sorted((int(found[1]), name) for name in names if (found := fits.fullmatch(name)))
    steps = [after[0] - before[0] for before, after in pairwise(numbered)]
    usual = max(1, median_low(steps or [1]))
    frames = dict(enumerate(name for _, name in numbered[:1]))
    place = 0
    for step, (_, name) in zip(steps, numbered[1:], strict=True):
        if not step:
            raise Unusable(f"has two frames with one number, {frames[place]} and {name}; remove one")
        # Rounded, since the numbers may be milliseconds.
        place += min(max(1, round(Fraction(step, usual))), _LONGEST_GAP)
        frames[place] = name
    if 4 * sum(4 * abs(step - usual) > usual for step in steps) > len(steps):
        raise Unusable("is not numbered in even steps; if these pictures are frames, number them without gaps")
    return frames


def list_frames(pattern: Path) -> dict[int, str]:
    """As :func:`order_frames`, for the files that are there. Raises ``FileNotFoundError`` if there is none."""
    folder = pattern.parent
    names = {each.name for each in folder.iterdir()} if split_member_path(str(pattern)) else file_names(folder)
    if frames := order_frames(pattern.name, names):
        return frames
    raise FileNotFoundError(pattern)


def to_exact_fps(fps: float) -> Fraction:
    """``fps`` as a fraction. 29.97 and 23.98 mean the rates of NTSC."""
    ntsc = Fraction(round(fps) * 1000, 1001)
    return ntsc if round(fps) % 6 == 0 and abs(ntsc - fps) < 0.005 else Fraction(fps).limit_denominator(1000)


def join_frames(pattern: Path, fps: float, target: Path, scratch: Path, max_bytes: int) -> None:
    """Write the frames into ``target``. A damaged one leaves a gap. Raises :class:`Unusable` and :class:`TooLarge`."""
    frames = list_frames(pattern)
    rate = to_exact_fps(fps)
    tally = ContentChecksum(max_bytes)
    files = read_ahead(pattern.parent, read_file, (pattern.parent / name for name in frames.values()))
    kept: list[tuple[int, int, int, _Form]] = []
    # The tags are written first, but known last.
    with (scratch / "frames").open("w+b") as spool:
        for place, data in zip(frames, files, strict=True):
            tally.add(data, f"{place / rate}")
            if packed := pack_frame(data):
                kept.append((place, spool.tell(), spool.write(packed[0]), packed[1]))
            if spool.tell() > max_bytes:
                raise TooLarge
        form = _choose_form(Counter(each[3] for each in kept))
        kept = [each for each in kept if each[3] == form]
        gaps = [(one / rate, other / rate) for one, other in pairwise(each[0] for each in kept) if other > one + 1]
        with create_scratch_container(target, tally.identity, gaps) as out:
            stream = out.add_mux_stream(form[0], rate=rate, width=form[1], height=form[2])
            stream.time_base = 1 / rate
            for place, start, size, _ in kept:
                spool.seek(start)
                packet = av.Packet(spool.read(size))
                packet.stream, packet.time_base, packet.is_keyframe = stream, 1 / rate, True
                packet.pts = place
                packet.dts = place
                packet.duration = 1
                out.mux(packet)


def _choose_form(forms: Counter[_Form]) -> _Form:
    if not forms:
        raise Unusable(f"has no picture that can be read and has at most {MAX_PIXELS / 1e6:.0f} million pixels")
    form, count = forms.most_common(1)[0]
    if count < 0.9 * forms.total():
        raise Unusable("has pictures of different sizes or formats; put the frames of each video into their own folder")
    return form


def pack_frame(data: bytes) -> tuple[bytes, _Form] | None:
    """The packet for a picture file, and its form; None if it is damaged or too large."""
    with (
        suppress(*_FAULTS),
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
            is_whole = data.rfind(b"\xff\xd9") > data.rfind(b"\xff\xda")  # the end comes after the last scan
            return (data, ("mjpeg", width, height)) if is_whole else None
        plain = image if image.mode in ("RGB", "L", "I;16", "I;16B") else image.convert("RGBA")
        plain.save(packet := io.BytesIO(), "PNG", compress_level=1)
        return packet.getvalue(), ("png", plain.width, plain.height)
    return None
