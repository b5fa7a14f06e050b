"""Measure the duration of a video from its header and its last packets, usually without reading the rest of the file."""

from pathlib import Path
from typing import BinaryIO

import av

from faceloom.video.containers import demux_packets, find_video_stream, open_footage, open_stream
from faceloom.video.damage.strays import drop_stray_packets
from faceloom.video.playlists.names import is_composite

_END_SEEK_OFFSETS_S = (0.0, 15.0)
"""How many seconds before the stated end reading starts, tried in turn. A seek to the very end may find no packet."""
_TAIL_BYTES = 250_000
"""How many bytes are read at the end of a transport stream. FFmpeg reads as many to estimate the duration."""
BAD_FILE_ERRORS = (av.FFmpegError, OSError, ValueError, OverflowError)
"""The exceptions that reading a damaged or unsupported file can raise."""


def read_local_duration_s(path: str, trusted_below_s: float) -> float | None:
    """Return the duration of a local video in seconds, or None if the file is missing or cannot be read.

    Args:
        path: A video file, an HLS playlist, or a pattern of numbered frames.
        trusted_below_s: An MP4 header that states a shorter duration is trusted. See :func:`read_video_duration_s`.
    """
    if is_composite(path):
        # Imported here, so that processes that only read plain files start faster.
        from faceloom.video.playlists.sources import measure_length_s

        return measure_length_s(path)
    try:
        return read_video_duration_s(path, trusted_below_s) if Path(path).is_file() else None
    except BAD_FILE_ERRORS:
        return None


def read_video_duration_s(file: str | BinaryIO, trusted_below_s: float = 0.0) -> float | None:
    """Return the seconds from the start of a video's first frame to the end of its last, or None if it has no frames.

    A header may be wrong, so the duration is taken from the last packets. A file that states no duration, such as a
    browser's recording, is read to its end. If recordings were concatenated byte by byte, only the timestamps of the
    last one are seen.

    Args:
        file: A local path or an open binary file.
        trusted_below_s: An MP4 header that states a shorter duration is trusted without reading packets. A truncated
            MP4 file, or any file whose last packets cannot be found, gives its stated duration if that is above this
            limit, and None otherwise.

    Raises:
        av.FFmpegError: If FFmpeg cannot read the file. Errors of the file object also propagate.
    """
    if isinstance(file, str) and Path(file).suffix.lower() in (".mp4", ".mov", ".m4v"):
        try:
            with open_footage(file, decode=False) as container:
                if "mp4" in container.format.name:
                    return _measure_duration_s(container, trusted_below_s)
        except ValueError:  # despite its suffix, the file has a format without a header
            pass
    with open_footage(file) if isinstance(file, str) else open_stream(file) as container:
        return _measure_duration_s(container, trusted_below_s)


def _measure_duration_s(container: av.container.InputContainer, trusted_below_s: float) -> float | None:
    """Return the duration in seconds of the video in an open container, following :func:`read_video_duration_s`."""
    stream = find_video_stream(container)
    if stream is None or not stream.time_base:
        return None
    tick_s = float(stream.time_base)
    start_tick = stream.start_time or 0
    stated_s = stream.duration * tick_s if stream.duration else (container.duration or 0) / av.time_base
    # This is the result for a truncated file. A long one keeps its stated duration, so that it is still split into
    # segments, of which the early ones are usable. A short one counts as unreadable.
    truncated_duration_s = stated_s if stated_s > trusted_below_s else None

    # An MP4 file's index lists every frame. The file is truncated if the last of them lies beyond its end.
    if "mp4" in container.format.name and len(entries := stream.index_entries):
        last_entry = entries[len(entries) - 1]
        if last_entry.pos + last_entry.size > (container.size or 0):
            return truncated_duration_s
        if max(stated_s, (last_entry.timestamp - start_tick) * tick_s) < trusted_below_s:
            return stated_s
    # The stated end of a transport stream comes from a single packet, whose timestamp may be corrupted.
    if container.format.name == "mpegts":
        container.seek(max(0, (container.size or 0) - _TAIL_BYTES), unsupported_byte_offset=True)
        if (end_s := _read_end_s(container, stream, start_tick)) is not None:
            return end_s
    for offset_s in _END_SEEK_OFFSETS_S:
        if stated_s > 0:
            container.seek(start_tick + round(max(0.0, stated_s - offset_s) / tick_s), stream=stream)
        if (end_s := _read_end_s(container, stream, start_tick)) is not None:
            return end_s
    return truncated_duration_s


def _read_end_s(container: av.container.InputContainer, stream: av.VideoStream, start_tick: int) -> float | None:
    """Read the remaining packets, and return the seconds from ``start_tick`` to the end of the latest one.

    A raw stream has no timestamps, so its frames are counted instead. Returns None if no packets remain.
    """
    end_tick = None
    num_frames = 0
    packets = demux_packets(container, stream)
    for packet in drop_stray_packets(packets) if container.format.name == "mpegts" else packets:
        if packet.size and not packet.is_discard:
            num_frames += 1
            if (tick := packet.dts if packet.pts is None else packet.pts) is not None:
                end_tick = max(end_tick or start_tick, tick + (packet.duration or 0))
    if end_tick is None:
        return num_frames / float(stream.average_rate or stream.guessed_rate or 25) if num_frames else None
    return float((end_tick - start_tick) * (stream.time_base or 0))
