"""Read the size, duration, frame rate and timecodes that a local video file states.

A malformed file can crash FFmpeg, so call these functions in a separate process.
"""

from pathlib import Path

import av

from faceloom.video.containers import open_footage
from faceloom.video.display import as_fraction
from faceloom.video.stored_crop import read_stored_crop


def read_display_size(path: str) -> tuple[float, float] | None:
    """Return the displayed width and height of a video in pixels, or None if the file is missing or unreadable."""
    try:
        if not Path(path).is_file():  # opening a pipe would wait forever
            return None
        with open_footage(path) as container:
            stream = container.streams.video[0]
            frame = next(container.decode(stream))  # the rotation is only available from a decoded frame
            size = frame.width, frame.height, as_fraction(stream.sample_aspect_ratio)
            crop = read_stored_crop(container, stream)
            encoded_aspect = as_fraction(stream.codec_context.sample_aspect_ratio)
            stored_width, height, aspect = crop.apply_to_size(*size, encoded_aspect) if crop else size
            width = stored_width * float(aspect or 1)
            return (height, width) if round(frame.rotation / 90) % 2 else (width, height)
    except av.FFmpegError, OSError, ValueError, IndexError, StopIteration:
        return None


def read_header_times(path: str) -> tuple[float | None, float | None, list[str]] | None:
    """Return the duration in seconds, the frame rate and the timecodes that a video file states.

    Returns:
        None if the file is missing or unreadable. Otherwise the three values; the duration and the frame rate are None
        if the file does not state them.
    """
    try:
        if not Path(path).is_file():
            return None
        with open_footage(path) as container:
            rate = container.streams.video[0].guessed_rate
            tags = [container.metadata, *(stream.metadata for stream in container.streams)]
            return (
                container.duration / av.time_base if container.duration else None,
                float(rate) if rate else None,
                [value for metadata in tags for key, value in metadata.items() if key.lower() == "timecode"],
            )
    except av.FFmpegError, OSError, ValueError, IndexError:
        return None
