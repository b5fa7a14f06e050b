"""A process that opens footage for the server, because a file can crash the decoder or hang it."""

import asyncio
import importlib
import os

from faceloom._review.media.jobs import MediaFile, MediaRequest
from faceloom.runtime.subprocesses import _SubprocessWorker

DEADLINE_S = 120.0
_NICENESS = 5
"""The browser may run on the same cores, and its scrolling comes first."""


class MediaWorker:
    """Does one job at a time. Its process starts again after one that it did not survive."""

    def __init__(self) -> None:
        self._process: _SubprocessWorker[MediaRequest, MediaFile | str] | None = None

    def start(self) -> _SubprocessWorker[MediaRequest, MediaFile | str]:
        """Its process, which is started unless it runs."""
        if self._process is None or not self._process.lives:
            self._process = _SubprocessWorker(_make, _prepare)
        return self._process

    async def run_request(self, job: MediaRequest) -> MediaFile | str:
        """The result, or why there is none. If this is cancelled, close the worker."""
        process = self.start()
        loop = asyncio.get_running_loop()
        answered = asyncio.Event()
        process.send_item(0, job)
        descriptor = process.connection.fileno()
        loop.add_reader(descriptor, answered.set)
        try:
            try:
                await asyncio.wait_for(answered.wait(), DEADLINE_S)
            finally:
                loop.remove_reader(descriptor)
        except TimeoutError:
            await self.close()
            return f"reading it took more than {DEADLINE_S:g} s"
        return process.receive_result()[0] or "its decoder crashed"

    async def close(self) -> None:
        """End the process, whatever it is doing."""
        process = self._process
        self._process = None
        if process is not None:
            await asyncio.to_thread(process.kill)  # one that waits for a disk takes long to die


def _prepare() -> None:
    # FFmpeg writes to stderr directly.
    os.dup2(os.open(os.devnull, os.O_WRONLY), 2)
    os.nice(_NICENESS)
    importlib.import_module("faceloom._review.media.making")


def _make(job: MediaRequest) -> MediaFile | str:
    from faceloom._review.media.making import make_media_file  # takes seconds, and the server does not need it

    return make_media_file(job)
