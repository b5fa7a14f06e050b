"""Copies the segments of a playlist into runs: local files of segments that follow each other without a break."""

import re
from dataclasses import dataclass, field
from fractions import Fraction
from functools import lru_cache, partial
from pathlib import Path

from faceloom.curation.footage._composite.playlists import FileExtent, PlaylistSegment
from faceloom.curation.footage._composite.reading import ContentChecksum, Unusable, read_ahead, read_file
from faceloom.curation.footage._timeline import TICKS_PER_SECOND

MAX_RUNS = 2000
_PACKET_BYTES = 188
_PACKETS = re.compile(rb"(?:G.{187}){4}G|\A(?:G.{187})+\Z", re.DOTALL)
_DISGUISE_BYTES = 1 << 16  # some sites put a small picture in front of each segment
_PADDING_BYTES = 16  # as decryption leaves them
_BOXES = (b"ftyp", b"styp", b"sidx", b"moof", b"moov", b"emsg", b"prft", b"free", b"uuid")
_AUDIO_CLOCK = re.compile(rb"com\.apple\.streaming\.transportStreamTimestamp\0(.{8})", re.DOTALL)


@dataclass
class SegmentRun:
    """``file`` holds the segments from ``start_s`` to ``stop_s`` of the playlist. Packed audio begins at ``clock_s``."""

    file: Path
    kind: str
    first: PlaylistSegment
    start_s: Fraction
    stop_s: Fraction
    clock_s: Fraction
    joints: list[int] = field(default_factory=list)
    """The byte at which each segment begins."""


def copy_segment_runs(
    folder: Path, segments: list[PlaylistSegment], scratch: Path, tally: ContentChecksum
) -> list[SegmentRun]:
    """The runs of ``segments``, in the new folder ``scratch``. One that is cut off or holds no media counts as missing."""
    scratch.mkdir()
    read = partial(read_extent, folder)
    read_header = lru_cache(1)(read)
    runs: list[SegmentRun] = []
    run = None
    stop_s = Fraction()
    for segment, data in zip(segments, read_ahead(folder, read, (each.media for each in segments)), strict=True):
        start_s = stop_s
        stop_s = stop_s + Fraction(round(segment.seconds * TICKS_PER_SECOND), TICKS_PER_SECOND)
        tally.add(data, "")
        kind, begin, end = _find_media(data)
        if not end:
            run = None
            continue
        if (
            run is None
            or data[4:8] == b"ftyp"
            or (run.kind, run.first.header, run.first.period) != (kind, segment.header, segment.period)
        ):
            if len(runs) == MAX_RUNS:
                raise Unusable(f"has more than {MAX_RUNS} gaps and discontinuities; split it")
            clock = _AUDIO_CLOCK.search(data, 0, begin) if kind == "audio" else None
            clock_s = Fraction(int.from_bytes(clock[1]) if clock else 0, TICKS_PER_SECOND)
            runs.append(run := SegmentRun(scratch / str(len(runs)), kind, segment, start_s, stop_s, clock_s))
            tally.add(header := read_header(segment.header), f"{start_s} {segment.period}")
            run.file.write_bytes(header)
        run.stop_s = stop_s
        with run.file.open("ab") as file:
            run.joints.append(file.tell())
            file.write(memoryview(data)[begin:end])
    return runs


def read_extent(folder: Path, extent: FileExtent | None) -> bytes:
    """Its bytes; empty if the file is missing."""
    return read_file(folder / extent.name, extent.start, extent.size) if extent else b""


def _find_media(data: bytes) -> tuple[str, int, int]:
    """The kind of a segment, and where its media begin and end. The end is 0 if it has none, or is cut off."""
    if data[4:8] in _BOXES:
        end = 0
        while len(data) - end > _PADDING_BYTES:
            size = int.from_bytes(data[end : end + 4])
            end += max(8, int.from_bytes(data[end + 8 : end + 16]) if size == 1 else size or len(data) - end)
        return "mp4", 0, end if end <= len(data) else 0
    begin = 0
    while data.startswith(b"ID3", begin):
        begin += 10 + sum(byte << 7 * place for place, byte in enumerate(reversed(data[begin + 6 : begin + 10])))
    if begin and not data.startswith(b"G", begin):
        return "audio", begin, len(data)
    if (packets := _PACKETS.search(data, begin, begin + _DISGUISE_BYTES)) is None:
        return "", 0, 0
    end = len(data) - (len(data) - packets.start()) % _PACKET_BYTES
    return "ts", packets.start(), 0 if data.startswith(b"G", end) else end
