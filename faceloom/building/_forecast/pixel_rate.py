"""How many pixels a video has in a second. This runs in other processes, so it imports little."""

import io
import math
from contextlib import ExitStack
from typing import Any

from faceloom.curation.footage._composite.names import is_composite, split_fps_suffix
from faceloom.curation.footage._length import BAD_FILE_ERRORS
from faceloom.curation.footage._remote_length import _RANGE_BYTES
from faceloom.curation.footage.containers import _find_video_stream, _open_stream, open_footage
from faceloom.errors import UserError
from faceloom.storage._archives.names import split_member_path
from faceloom.storage.location import is_remote, location
from faceloom.storage.transfers import plain

_MOST_FPS = 240
"""A file with a variable rate may state the ticks of its clock."""


def read_pixel_rate(path: str) -> float | None:
    """Width times height times frame rate, by the header of a local or remote file; None if that does not tell."""
    try:
        with ExitStack() as stack:
            where: Any = location(path)
            if is_composite(path):
                from faceloom.curation.footage._composite.frames import pack_frame
                from faceloom.curation.footage._composite.sources import read_first_media

                opening = read_first_media(path)
                if frames := split_fps_suffix(path):
                    packed = pack_frame(opening)
                    return math.prod(packed[1][1:]) * frames[1] if packed else None
                container = _open_stream(io.BytesIO(opening))
            elif split_member_path(path):
                container = _open_stream(stack.enter_context(where.open("rb")))
            elif is_remote(where):
                file = stack.enter_context(where.fs.open(where.path, "rb", block_size=_RANGE_BYTES, **plain(where.fs)))
                container = _open_stream(file)
            else:
                container = open_footage(str(where))
            stream = _find_video_stream(stack.enter_context(container))
            if stream is None or stream.codec_context is None:
                return None
            rates = [rate for rate in (stream.average_rate, stream.guessed_rate) if rate and rate <= _MOST_FPS]
            return float(stream.codec_context.width * stream.codec_context.height * rates[0]) if rates else None
    except (*BAD_FILE_ERRORS, UserError):
        return None
