"""Make media files for the review's server in a separate process, because a file can crash or hang the decoder."""

import asyncio
import importlib
import os

from faceloom.host.stderr import silence_stderr
from faceloom.review.media.jobs import MediaFile, MediaRequest
from faceloom.runtime.subprocesses import SubprocessWorker

DEADLINE_S = 120.0
"""How many seconds one request may take before its process is killed."""
_NICENESS = 5
"""How much the worker's priority is lowered. The browser may run on the same cores, and smooth scrolling matters more."""


class MediaWorker:
    """A process that handles one request at a time. After a crash or a timeout, it is started again for the next request."""

    def __init__(self) -> None:
        self._process: SubprocessWorker[MediaRequest, MediaFile | str] | None = None

    def start(self) -> SubprocessWorker[MediaRequest, MediaFile | str]:
        """Start the process unless it is running, and return it."""
        if self._process is None or not self._process.is_alive:
            self._process = SubprocessWorker(_make_file, _prepare_process)
        return self._process

    async def run_request(self, job: MediaRequest) -> MediaFile | str:
        """Have the process make a file. Return that file, or a message that says why there is none.

        If this call is cancelled, the caller must close the worker.
        """
        process = self.start()
        loop = asyncio.get_running_loop()
        result_ready = asyncio.Event()

        # The first argument is the item's index, which does not matter with one request at a time.
        process.send_item(0, job)
        descriptor = process.connection.fileno()
        loop.add_reader(descriptor, result_ready.set)
        try:
            try:
                await asyncio.wait_for(result_ready.wait(), DEADLINE_S)
            finally:
                loop.remove_reader(descriptor)
        except TimeoutError:
            await self.close()
            return f"reading the file took more than {DEADLINE_S:g} s"

        # The first value is the result, or None if the process has died.
        return process.receive_result()[0] or "the decoder crashed while reading the file"

    async def close(self) -> None:
        """Kill the process, even if it is in the middle of a request."""
        process = self._process
        self._process = None
        if process is not None:
            await asyncio.to_thread(process.kill)  # A process that waits for a disk takes long to die.


def _prepare_process() -> None:
    """Set up a new worker process: silence its stderr, lower its priority, and do its slow imports."""
    silence_stderr()
    os.nice(_NICENESS)
    importlib.import_module("faceloom.review.media.renderer")


def _make_file(job: MediaRequest) -> MediaFile | str:
    """Make the file for a request in the worker process, and return it or the reason why there is none."""
    # This import takes seconds, and the server process does not need it.
    from faceloom.review.media.renderer import make_media_file

    return make_media_file(job)
