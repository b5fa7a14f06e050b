"""Silence the native libraries of a worker process."""

import os


def silence_stderr() -> None:
    """Discard everything that this process writes to stderr from now on.

    MediaPipe and FFmpeg write directly to file descriptor 2, so replacing ``sys.stderr`` would not stop them. Their
    messages would garble the progress display, and do not say which file they are about.
    """
    os.dup2(os.open(os.devnull, os.O_WRONLY), 2)
