"""Copies the segments of a playlist into runs: local files of segments that follow each other without a break."""

import re
from dataclasses import dataclass
from fractions import Fraction
from functools import lru_cache, partial
from pathlib import Path

from faceloom.curation.footage._composite.playlists import Extent, Segment
from faceloom.curation.footage._composite.reading import Tally, read_ahead, read_file
from faceloom.curation.footage._timeline import SECOND

_PACKET_BYTES = 188
_PACKETS = re.compile(rb"(?:G.{187}){4}G|\A(?:G.{187})+\Z", re.DOTALL)
_DISGUISE_BYTES = 1 << 16  # some sites put a small picture in front of each segment
_BOXES = (b"ftyp", b"styp", b"sidx", b"moof", b"moov", b"emsg", b"prft", b"free", b"uuid")
_AUDIO_CLOCK = re.compile(rb"com\.apple\.streaming\.transportStreamTimestamp\0(.{8})", re.DOTALL)


@dataclass
class Run:
    """``file`` holds the segments from ``start_s`` to ``stop_s`` of the playlist. Packed audio begins at ``clock_s``."""

    file: Path
    kind: str
    first: Segment
    start_s: Fraction
    stop_s: Fraction
    clock_s: Fraction
    is_cut_off: bool = False


def copy_runs(folder: Path, segments: list[Segment], scratch: Path, tally: Tally) -> list[Run]:
    """The runs of ``segments``, in the new folder ``scratch``. A file that holds no media counts as missing."""
    scratch.mkdir()
    read = partial(_read_extent, folder)
    read_header = lru_cache(1)(read)
    runs: list[Run] = []
    run, stop_s = None, Fraction()
    for segment, data in zip(segments, read_ahead(folder, read, (each.media for each in segments)), strict=True):
        start_s, stop_s = stop_s, stop_s + Fraction(round(segment.seconds * SECOND), SECOND)
        kind, begin = _find_media(data)
        if not kind:
            run = None
            continue
        if (
            run is None
            or run.is_cut_off
            or data[4:8] == b"ftyp"
            or (run.kind, run.first.header, run.first.period) != (kind, segment.header, segment.period)
        ):
            clock = _AUDIO_CLOCK.search(data, 0, begin) if kind == "audio" else None
            clock_s = Fraction(int.from_bytes(clock[1]) if clock else 0, SECOND)
            runs.append(run := Run(scratch / str(len(runs)), kind, segment, start_s, stop_s, clock_s))
            tally.add(header := read_header(segment.header), f"{start_s} {segment.period}")
            run.file.write_bytes(header)
        tally.add(data, "")
        run.stop_s, run.is_cut_off = stop_s, _is_cut_off(kind, data, begin)
        with run.file.open("ab") as file:
            file.write(memoryview(data)[begin:])
    return runs


def _read_extent(folder: Path, extent: Extent | None) -> bytes:
    return read_file(folder / extent.name, extent.start, extent.size) if extent else b""


def _find_media(data: bytes) -> tuple[str, int]:
    """The kind of a segment, or "", and the byte at which its media begin."""
    if data[4:8] in _BOXES:
        return "mp4", 0
    begin = 0
    while data.startswith(b"ID3", begin):
        begin += 10 + sum(byte << 7 * place for place, byte in enumerate(reversed(data[begin + 6 : begin + 10])))
    if begin and not data.startswith(b"G", begin):
        return "audio", begin
    packets = _PACKETS.search(data, begin, begin + _DISGUISE_BYTES)
    return ("ts", packets.start()) if packets else ("", 0)


def _is_cut_off(kind: str, data: bytes, begin: int) -> bool:
    if kind == "ts":
        rest = (len(data) - begin) % _PACKET_BYTES
        return rest > 0 and data[-rest] == ord("G")  # anything else is padding, as decryption leaves it
    while kind == "mp4" and begin + 8 <= len(data):
        size = int.from_bytes(data[begin : begin + 4])
        begin += max(8, int.from_bytes(data[begin + 8 : begin + 16]) if size == 1 else size or len(data) - begin)
    return begin > len(data)
