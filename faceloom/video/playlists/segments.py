"""Copy the segments of an HLS playlist into *runs*: local files of segments that follow each other without a break.

A new run starts after a missing segment, at a discontinuity, and where the format or the header changes. *Packed audio*
is a segment of raw audio frames without a container, whose start time is stored in an ID3 tag.
"""

import re
from dataclasses import dataclass, field
from fractions import Fraction
from functools import lru_cache, partial
from pathlib import Path

from faceloom.storage.disk_space import name_disk_fault
from faceloom.video.playlists.file_reader import ContentChecksum, Unusable, read_ahead, read_file
from faceloom.video.playlists.playlists import FileExtent, PlaylistSegment
from faceloom.video.timeline import TICKS_PER_SECOND

MAX_RUNS = 2000
TS_PACKET_BYTES = 188
_TS_PACKETS = re.compile(rb"(?:G.{187}){4}G|\A(?:G.{187})+\Z", re.DOTALL)
"""Matches the start of a transport stream: five sync bytes (``G``) one packet apart, or data that consists of whole
packets.
"""
_DISGUISE_BYTES = 1 << 16
"""How far into a segment its transport packets are searched for. Some sites put a small image in front of each segment."""
_PADDING_BYTES = 16
"""The number of trailing bytes that are tolerated after the last MP4 box, because decryption leaves such padding."""
_MP4_BOX_TYPES = (b"ftyp", b"styp", b"sidx", b"moof", b"moov", b"emsg", b"prft", b"free", b"uuid")
"""The types of the boxes with which an MP4 segment may begin."""
_AUDIO_CLOCK = re.compile(rb"com\.apple\.streaming\.transportStreamTimestamp\0(.{8})", re.DOTALL)
"""Matches the ID3 frame that holds the start time of packed audio, in MPEG ticks."""


@dataclass
class SegmentRun:
    """A local file that holds consecutive segments of a playlist.

    Attributes:
        kind: The format of the segments: ``mp4``, ``ts`` (transport stream) or ``audio`` (packed audio).
        first: The first segment.
        start_s: The time in the playlist at which the run starts.
        stop_s: The time in the playlist at which it ends.
        clock_s: The stated start time of packed audio, and otherwise 0.
    """

    file: Path
    kind: str
    first: PlaylistSegment
    start_s: Fraction
    stop_s: Fraction
    clock_s: Fraction
    joints: list[int] = field(default_factory=list)
    """The byte offset in the file at which each segment begins."""


def copy_segment_runs(
    folder: Path, segments: list[PlaylistSegment], scratch: Path, checksum: ContentChecksum
) -> list[SegmentRun]:
    """Copy segments into one local file per run, and return the runs.

    A segment that is truncated or holds no media counts as missing.

    Args:
        folder: The folder to which the names of the segments are relative.
        segments: The segments in playlist order.
        scratch: The folder to create for the runs.
        checksum: Receives the data that is read, and enforces the size limit.

    Raises:
        Unusable: If there are more than :data:`MAX_RUNS` runs, or if a single segment is too large to be read.
    """
    with name_disk_fault(scratch):
        scratch.mkdir()
    read = partial(read_extent, folder)
    read_header = lru_cache(1)(read)
    runs: list[SegmentRun] = []
    run = None
    stop_s = Fraction()
    for segment, data in zip(segments, read_ahead(folder, read, (segment.media for segment in segments)), strict=True):
        start_s = stop_s
        stop_s = stop_s + Fraction(round(segment.seconds * TICKS_PER_SECOND), TICKS_PER_SECOND)
        checksum.add(data, "")

        # A segment without usable media ends the current run. One that begins with an `ftyp` box is an MP4 file with
        # its own header, and so starts a new run. A segment's `period` counts the discontinuities before it.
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
            clock_match = _AUDIO_CLOCK.search(data, 0, begin) if kind == "audio" else None
            clock_s = Fraction(int.from_bytes(clock_match[1]) if clock_match else 0, TICKS_PER_SECOND)
            runs.append(run := SegmentRun(scratch / str(len(runs)), kind, segment, start_s, stop_s, clock_s))

            # The run's file begins with the initialisation section (`EXT-X-MAP`), if there is one. The run's place in
            # the playlist enters the checksum too.
            checksum.add(header := read_header(segment.header), f"{start_s} {segment.period}")
            with name_disk_fault(run.file):
                run.file.write_bytes(header)
        run.stop_s = stop_s
        with name_disk_fault(run.file), run.file.open("ab") as file:
            run.joints.append(file.tell())
            file.write(memoryview(data)[begin:end])
    return runs


def read_extent(folder: Path, extent: FileExtent | None) -> bytes:
    """Return the bytes of a file extent in ``folder``, or no bytes if the extent is None or its file is missing."""
    return read_file(folder / extent.name, extent.start, extent.size) if extent else b""


def _find_media(data: bytes) -> tuple[str, int, int]:
    """Return the format of a segment, and the byte offsets at which its media data begins and ends.

    The end is 0 if the segment holds no media or is truncated.
    """
    # Walk through the MP4 boxes. A size of 1 means that a 64-bit size follows the type, and 0 that the box extends to
    # the end of the data. A box that ends beyond the data shows that the segment is truncated.
    if data[4:8] in _MP4_BOX_TYPES:
        end = 0
        while len(data) - end > _PADDING_BYTES:
            size = int.from_bytes(data[end : end + 4])
            end += max(8, int.from_bytes(data[end + 8 : end + 16]) if size == 1 else size or len(data) - end)
        return "mp4", 0, end if end <= len(data) else 0

    # Skip any ID3 tags. Each has a header of 10 bytes, which stores the size with 7 bits per byte.
    begin = 0
    while data.startswith(b"ID3", begin):
        begin += 10 + sum(byte << 7 * position for position, byte in enumerate(reversed(data[begin + 6 : begin + 10])))

    # After ID3 tags, anything but the sync byte of a transport stream is packed audio.
    if begin and not data.startswith(b"G", begin):
        return "audio", begin, len(data)
    if (packets_match := _TS_PACKETS.search(data, begin, begin + _DISGUISE_BYTES)) is None:
        return "", 0, 0

    # Keep whole transport packets. A remainder that begins with a sync byte is a packet that was truncated.
    end = len(data) - (len(data) - packets_match.start()) % TS_PACKET_BYTES
    return "ts", packets_match.start(), 0 if data.startswith(b"G", end) else end
