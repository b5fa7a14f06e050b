"""Find the videos that decord, the video reader of some trainers, decodes wrongly.

Decord runs in a child process, because it can hang or crash on a bad file.
"""

import zlib
from collections.abc import Callable
from contextlib import suppress
from functools import lru_cache
from multiprocessing.connection import Connection

from faceloom.exports.targets.rows import Fault
from faceloom.host.stderr import silence_stderr
from faceloom.runtime.child import Child
from faceloom.shards.reading.decord_reader import decord_errors, import_decord, open_reader

_SILENCE_S = 60.0
"""Decord is considered to hang if it returns no frame for this many seconds."""
_FRAME_SIDE_PX = 64
"""Frames are decoded at this size, which is enough to tell them apart. It is small because decord keeps any number of
frames that it has decoded ahead.
"""
_NUM_THREADS = 2
"""The number of decoding threads, as in VideoX-Fun."""
_WRONG_FRAMES_EFFECT = "learns from the wrong frames"
_REMEDY = "re-encode it as H.264 in MP4"


class DecordTrial:
    """Decodes one video after another with decord, in a child process. Call :meth:`close` when done.

    Args:
        broken: What the trainer does with a video that it cannot read, as the effect of a :class:`Fault`.

    Raises:
        UserError: If decord is not available.
    """

    def __init__(self, broken: str) -> None:
        import_decord()
        self._broken = broken
        self._child: Child | None = None
        self.fault = lru_cache(maxsize=256)(self._find_fault)
        """:meth:`_find_fault` with a cache, because many rows may share a video."""

    def _find_fault(self, path: str, frames: int) -> Fault | None:
        """Return what goes wrong when decord reads a video, or None if it is read correctly.

        Args:
            path: The video's absolute path.
            frames: The number of frames that players show.
        """
        self._child = self._child or Child(_serve_requests, self._broken)
        connection = self._child.connection
        try:
            connection.send((path, frames))
            while connection.poll(_SILENCE_S):
                answer: Fault | int | None = connection.recv()
                if not isinstance(answer, int):
                    return answer
            fault = Fault("decord hangs", "may hang", _REMEDY)
        except EOFError, OSError:
            fault = Fault("decord crashes", "may crash", _REMEDY)
        self.close()
        return fault

    def close(self) -> None:
        """Kill the child process. The next video starts a new one."""
        if self._child is not None:
            self._child.kill()
            self._child = None


def _serve_requests(connection: Connection, unreadable_effect: str) -> None:
    """Check the videos that the parent process sends, until the connection is closed.

    For each video, send the index of every frame that is read, as a sign of life, and then a :class:`Fault` or None.
    """
    silence_stderr()
    with suppress(EOFError):
        while True:
            path, num_frames = connection.recv()
            try:
                problem = _describe_misreading(path, num_frames, connection.send)
                connection.send(Fault(problem, _WRONG_FRAMES_EFFECT, _REMEDY) if problem else None)
            except decord_errors():
                connection.send(Fault("decord cannot decode it", unreadable_effect, _REMEDY))


def _describe_misreading(path: str, num_frames: int, report_frame: Callable[[int], None]) -> str | None:
    """Describe what decord gets wrong in a video without a trainer noticing, or return None if it reads it correctly.

    Args:
        num_frames: The number of frames that players show.
        report_frame: Called with the index of each frame that has been read.
    """
    reader = open_reader(path, _NUM_THREADS, _FRAME_SIDE_PX)
    if len(reader) != num_frames:
        return f"decord counts {len(reader)} frames, but players show {num_frames}"
    try:
        sequential_checksums = []
        for index in range(num_frames):
            sequential_checksums.append(zlib.crc32(reader.next().asnumpy()))
            report_frame(index)
        # Trainers begin at a random frame. Going backwards forces a seek each time.
        for index in (num_frames * 2 // 3, num_frames // 3):
            if zlib.crc32(reader.get_batch([index]).asnumpy()) != sequential_checksums[index]:
                return f"decord returns the wrong frame when it seeks to frame {index}"
            report_frame(index)
    except import_decord().DECORDLimitReachedError:
        return "decord replaces frames with their neighbours"
    return None
