"""What a local video says of itself. A file can crash these functions, so call them in another process."""

from pathlib import Path

import av

from faceloom.curation.footage.containers import open_footage


def read_display_size(path: str) -> tuple[float, float] | None:
    """Width and height in px, as the video is shown; None if it is missing or broken."""
    try:
        if not Path(path).is_file():  # opening a pipe would wait forever
            return None
        with open_footage(path) as container:
            stream = container.streams.video[0]
            frame = next(container.decode(stream))  # only a frame tells its rotation
            width = frame.width * float(stream.sample_aspect_ratio or 1)
            height = frame.height
            return (height, width) if round(frame.rotation / 90) % 2 else (width, height)
    except (av.FFmpegError, OSError, ValueError, IndexError, StopIteration):
        return None


def read_header_times(path: str) -> tuple[float | None, float | None, list[str]] | None:
    """The duration in seconds, the frame rate and the timecodes, as far as they are stated; None for a bad file."""
    try:
        if not Path(path).is_file():
            return None
        with open_footage(path) as container:
            rate = container.streams.video[0].guessed_rate
            tags = [container.metadata, *(stream.metadata for stream in container.streams)]
            return (
                container.duration / av.time_base if container.duration else None,
                float(rate) if rate else None,
                [value for each in tags for key, value in each.items() if key.lower() == "timecode"],
            )
    except (av.FFmpegError, OSError, ValueError, IndexError):
        return None
