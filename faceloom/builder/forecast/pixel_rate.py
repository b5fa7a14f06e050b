"""Read a video's pixels per second from its header. This module is imported by subprocesses, so it keeps its imports few."""

import io
import math
from contextlib import ExitStack
from typing import Any

from faceloom.errors import UserError
from faceloom.storage.archives.names import split_member_path
from faceloom.storage.location import location
from faceloom.storage.transfers import plain
from faceloom.storage.urls import is_remote
from faceloom.video.containers import find_video_stream, open_footage, open_stream
from faceloom.video.files.length import BAD_FILE_ERRORS
from faceloom.video.files.remote_length import RANGE_BYTES
from faceloom.video.playlists.names import is_composite, split_fps_suffix

_MAX_PLAUSIBLE_FPS = 240
"""Higher frame rates are ignored, because a file with a variable frame rate may state its clock rate instead."""


def read_pixel_rate(path: str) -> float | None:
    """Return width times height times frame rate, or None if the video is unreadable or does not state them.

    Args:
        path: A local or remote file, an archive member, a playlist, or a sequence of numbered frames.
    """
    try:
        with ExitStack() as stack:
            source: Any = location(path)

            # A *composite* is a playlist or a sequence of numbered frames, and its first file stands for all. The path
            # of a sequence ends in its frame rate, so only the size of one frame has to be read.
            if is_composite(path):
                from faceloom.video.playlists.frames import pack_frame
                from faceloom.video.playlists.sources import read_first_media

                first_media = read_first_media(path)
                if pattern_and_fps := split_fps_suffix(path):
                    packet_and_form = pack_frame(first_media)

                    # The form of a packed frame is (codec, width, height).
                    return math.prod(packet_and_form[1][1:]) * pattern_and_fps[1] if packet_and_form else None
                container = open_stream(io.BytesIO(first_media))
            elif split_member_path(path):  # The video is inside an archive.
                container = open_stream(stack.enter_context(source.open("rb")))
            elif is_remote(source):
                # Fetch only the byte ranges that the demuxer reads. ``plain`` asks a web server not to compress them.
                file = stack.enter_context(
                    source.fs.open(source.path, "rb", block_size=RANGE_BYTES, **plain(source.fs))
                )
                container = open_stream(file)
            else:
                container = open_footage(str(source))
            stream = find_video_stream(stack.enter_context(container))
            if stream is None or stream.codec_context is None:
                return None
            frame_rates = [
                rate for rate in (stream.average_rate, stream.guessed_rate) if rate and rate <= _MAX_PLAUSIBLE_FPS
            ]
            return (
                float(stream.codec_context.width * stream.codec_context.height * frame_rates[0])
                if frame_rates
                else None
            )
    except (*BAD_FILE_ERRORS, UserError):
        return None
