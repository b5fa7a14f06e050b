"""Finds the videos that decord misreads. It runs in a process of its own, because it can hang or crash on a bad file."""

import os
import zlib
from collections.abc import Callable
from contextlib import suppress
from functools import lru_cache
from multiprocessing.connection import Connection

from faceloom.exports.rows import Fault
from faceloom.runtime.subprocesses import Child
from faceloom.shards._reading.decord_reader import decord_errors, import_decord, open_reader

_SILENCE_S = 60.0
"""If decord gives no frame for so long, it hangs."""
_SIDE = 64  # enough to tell frames apart; decord keeps any number of frames that it has decoded ahead
_THREADS = 2  # as in VideoX-Fun
_WRONG = "learns from the wrong frames"
_REMEDY = "encode it again as H.264 in MP4"


class DecordTrial:
    """Reads one video after another. :meth:`close` it. Raises :class:`faceloom.errors.UserError` without decord.

    ``broken`` says what the trainer does with a video that it cannot read.
    """

    def __init__(self, broken: str) -> None:
        import_decord()
        self._broken = broken
        self._child: Child | None = None
        self.fault = lru_cache(maxsize=256)(self._find_fault)  # many rows may share a video

    def _find_fault(self, path: str, frames: int) -> Fault | None:
        """What goes wrong with the video at the absolute ``path``, of which players show ``frames``."""
        self._child = self._child or Child(_serve, self._broken)
        connection = self._child.connection
        try:
            connection.send((path, frames))
            while connection.poll(_SILENCE_S):
                answer: Fault | int | None = connection.recv()
                if not isinstance(answer, int):
                    return answer
            fault = Fault("decord hangs", "may hang", _REMEDY)
        except (EOFError, OSError):
            fault = Fault("decord crashes", "may crash", _REMEDY)
        self.close()
        return fault

    def close(self) -> None:
        """End the process."""
        if self._child is not None:
            self._child.kill()
            self._child = None


def _serve(connection: Connection, broken: str) -> None:
    """For each video, send the numbers of the frames as they are read, then its fault or None."""
    os.dup2(os.open(os.devnull, os.O_WRONLY), 2)  # FFmpeg's complaints name no file
    with suppress(EOFError):
        while True:
            path, frames = connection.recv()
            try:
                what = _misread(path, frames, connection.send)
                connection.send(Fault(what, _WRONG, _REMEDY) if what else None)
            except decord_errors():
                connection.send(Fault("decord cannot decode it", broken, _REMEDY))


def _misread(path: str, frames: int, report: Callable[[int], None]) -> str | None:
    """What decord gets wrong without telling a trainer."""
    reader = open_reader(path, _THREADS, _SIDE)
    if len(reader) != frames:
        return f"decord counts {len(reader)} frames, but players show {frames}"
    try:
        in_order = []
        for number in range(frames):
            in_order.append(zlib.crc32(reader.next().asnumpy()))
            report(number)
        # Trainers begin at a random frame. Going backwards forces a seek each time.
        for number in (frames * 2 // 3, frames // 3):
            if zlib.crc32(reader.get_batch([number]).asnumpy()) != in_order[number]:
                return f"decord gives another frame when it seeks to frame {number}"
            report(number)
    except import_decord().DECORDLimitReachedError:
        return "decord replaces frames by their neighbours"
    return None
