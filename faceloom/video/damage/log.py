"""Capture FFmpeg's log, which is its only way of reporting some kinds of damage."""

from collections.abc import Iterator
from contextlib import contextmanager
from threading import RLock

import av.logging

FfmpegLogLines = list[tuple[int, str, str]]
"""Captured log messages. Each has its level, the name of the demuxer or decoder, and its text."""

_SETTINGS_LOCK = RLock()
"""Guards FFmpeg's log settings, which apply to the whole process."""


@contextmanager
def capture_log(level: int) -> Iterator[FfmpegLogLines]:
    """Collect what FFmpeg logs in this thread during a ``with`` block, at the severity ``level`` or a higher one."""
    with _SETTINGS_LOCK, av.logging.Capture() as lines:
        previous_level = av.logging.get_level()
        previous_skip_repeated = av.logging.get_skip_repeated()
        av.logging.set_level(level)
        av.logging.set_skip_repeated(False)
        try:
            yield lines
        finally:
            av.logging.set_level(previous_level)
            av.logging.set_skip_repeated(previous_skip_repeated)
