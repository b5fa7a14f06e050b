"""How long a video is, from its header and its last packets, without reading the rest."""

from pathlib import Path
from typing import BinaryIO

import av

from faceloom.curation.footage._composite.names import is_composite
from faceloom.curation.footage._damage.strays import drop_stray_packets
from faceloom.curation.footage.containers import _demux_packets, _find_video_stream, _open_stream, open_footage

_END_S = (0.0, 15.0)
"""How long before the stated end reading begins, in turn. A seek to the very end may find no packet."""
_TAIL_BYTES = 250_000  # as many as FFmpeg has read to state a duration
BAD_FILE_ERRORS = (av.FFmpegError, OSError, ValueError, OverflowError)
"""What a bad file raises."""


def read_local_duration_s(path: str, trusted_below_s: float) -> float | None:
    """As :func:`read_video_duration_s`; None for any fault of the file."""
    if is_composite(path):
        from faceloom.curation.footage._composite.sources import measure_length_s  # readers of plain files start sooner

        return measure_length_s(path)
    try:
        return read_video_duration_s(path, trusted_below_s) if Path(path).is_file() else None
    except BAD_FILE_ERRORS:
        return None


def read_video_duration_s(file: str | BinaryIO, trusted_below_s: float = 0.0) -> float | None:
    """Seconds from the start of the first frame to the end of the last; None if there is none.

    A header may be wrong, so the last packets count. A file that states no duration, as browsers record them, is read to its
    end. The header of an MP4 file is trusted if it says less than ``trusted_below_s``. Of recordings that were joined byte by
    byte, only the last clock is seen. A file that is cut short has its stated length, or None below ``trusted_below_s``.
    Raises ``av.FFmpegError``, and the errors of ``file``.
    """
    if isinstance(file, str) and Path(file).suffix.lower() in (".mp4", ".mov", ".m4v"):
        try:
            with open_footage(file, decode=False) as container:
                if "mp4" in container.format.name:
                    return _length_s(container, trusted_below_s)
        except ValueError:  # another format after all, and one without a header
            pass
    with open_footage(file) if isinstance(file, str) else _open_stream(file) as container:
        return _length_s(container, trusted_below_s)


def _length_s(container: av.container.InputContainer, trusted_below_s: float) -> float | None:
    stream = _find_video_stream(container)
    if stream is None or not stream.time_base:
        return None
    tick_s = float(stream.time_base)
    start = stream.start_time or 0
    stated_s = stream.duration * tick_s if stream.duration else (container.duration or 0) / av.time_base
    cut_short_s = stated_s if stated_s > trusted_below_s else None  # what is left of a long file is decided in pieces
    if "mp4" in container.format.name and len(entries := stream.index_entries):
        last = entries[len(entries) - 1]
        if last.pos + last.size > container.size:
            return cut_short_s
        if max(stated_s, (last.timestamp - start) * tick_s) < trusted_below_s:
            return stated_s
    if container.format.name == "mpegts":  # its stated end comes from a single packet, whose time may be scrambled
        container.seek(max(0, container.size - _TAIL_BYTES), unsupported_byte_offset=True)
        if (end_s := _end_s(container, stream, start)) is not None:
            return end_s
    for before_s in _END_S:
        if stated_s > 0:
            container.seek(start + round(max(0.0, stated_s - before_s) / tick_s), stream=stream)
        if (end_s := _end_s(container, stream, start)) is not None:
            return end_s
    return cut_short_s


def _end_s(container: av.container.InputContainer, stream: av.VideoStream, start: int) -> float | None:
    """When the last of the packets that follow ends. A raw stream has no times, so its frames are counted."""
    end = None
    frames = 0
    packets = _demux_packets(container, stream)
    for packet in drop_stray_packets(packets) if container.format.name == "mpegts" else packets:
        if packet.size and not packet.is_discard:
            frames += 1
            if (tick := packet.dts if packet.pts is None else packet.pts) is not None:
                end = max(end or start, tick + (packet.duration or 0))
    if end is None:
        return frames / float(stream.average_rate or stream.guessed_rate or 25) if frames else None
    return float((end - start) * (stream.time_base or 0))
