"""Find out which version of x264 has encoded a 4:4:4 video, so that it is decoded correctly after a seek.

Before its build 151, x264 wrote 4:4:4 streams that break the standard. FFmpeg makes up for that once it has read the
encoder's version, but only the first packet states it. A decoder that starts anywhere else returns garbage, without an
error. FaceForensics++ is such a corpus.
"""

import re
from collections.abc import Callable
from contextlib import suppress
from pathlib import Path

import av

_VERSION_PATTERN = re.compile(rb"x264 - core (\d{1,4})")


def read_x264_options(
    stream: av.VideoStream, open_file: Callable[[str], av.container.InputContainer]
) -> dict[str, str]:
    """Return the decoder option that names the stream's version of x264. It is empty unless the stream may need it.

    The file is opened a second time with ``open_file``, so that the stream keeps its position.
    """
    decoder = stream.codec_context
    path = stream.container.name
    if decoder.name != "h264" or "4:4:4" not in (decoder.profile or "") or not Path(path).is_file():
        return {}
    with suppress(av.FFmpegError, IndexError), open_file(path) as container:
        first_packet = next(container.demux(container.streams[stream.index]), None)
        if first_packet is not None and (match := _VERSION_PATTERN.search(bytes(first_packet))):
            return {"x264_build": match[1].decode()}
    return {}
