"""FFmpeg's log, which is its only report of some kinds of damage."""

from collections.abc import Iterator
from contextlib import contextmanager
from threading import RLock

import av.logging

FfmpegLogLines = list[tuple[int, str, str]]
"""The level, the name of the demuxer or decoder, and the text of each."""

_SETTINGS = RLock()  # the whole process has one level


@contextmanager
def capture_log(level: int) -> Iterator[FfmpegLogLines]:
    """What FFmpeg logs in this thread during the block, up to ``level``."""
    with _SETTINGS, av.logging.Capture() as lines:
        was = av.logging.get_level()
        skipped = av.logging.get_skip_repeated()
        av.logging.set_level(level)
        av.logging.set_skip_repeated(False)
        try:
            yield lines
        finally:
            av.logging.set_level(was)
            av.logging.set_skip_repeated(skipped)
