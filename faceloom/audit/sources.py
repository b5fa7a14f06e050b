"""Read images from source videos in subprocesses with a time limit, because some files crash the decoder.

The module also provides the notes that the audit page shows in place of a missing image.
"""

import os
from collections.abc import Callable, Iterator, Sequence
from contextlib import closing, contextmanager
from contextvars import ContextVar
from functools import partial
from typing import Any

import cv2

from faceloom.host.machine import cores
from faceloom.host.stderr import silence_stderr
from faceloom.runtime.subprocesses import SubprocessPool, map_in_subprocesses
from faceloom.storage.archives.names import split_member_path
from faceloom.storage.location import location
from faceloom.storage.urls import is_remote
from faceloom.video.errors import VideoError
from faceloom.video.playlists.names import split_fps_suffix

WITHHELD_NOTE = "samples of this video were removed, perhaps by a takedown"
"""The note for a source whose frames are withheld. A frame shows everybody in it, including a person who was taken down."""
_shared_readers: ContextVar[tuple[SubprocessPool[Any, Any], int] | None] = ContextVar("readers", default=None)
"""The pool of :func:`share_readers`, and how many of its processes may run."""


def explain_unreadable(path: str, label: str = "the source file") -> str:
    """Return why no image can be read from a source, or an empty string if it is local and exists.

    Args:
        label: How the message refers to the source.
    """
    container_path = get_container_path(path)
    if "://" in container_path and is_remote(location(container_path)):
        return f"{label} is remote, and frames are shown only for local videos"
    return "" if os.path.exists(container_path) else f"{label} no longer exists"  # noqa: PTH110  # a page asks 20 000 times


def get_container_path(path: str) -> str:
    """Return the path of what contains a source: its archive, the folder of its frames, or the file itself."""
    if member := split_member_path(path):
        return member[0]
    return str(location(path).parent) if split_fps_suffix(path) else path


@contextmanager
def share_readers(num_processes: int) -> Iterator[None]:
    """Let all calls of :func:`read_in_subprocesses` in the block use the same processes, whose start takes seconds."""
    with closing(SubprocessPool(partial(_run_task, set()))) as pool, _shared_readers.set((pool, num_processes)):
        yield


def read_in_subprocesses[ItemT, ResultT](
    read: Callable[[ItemT], ResultT],
    items: Sequence[ItemT],
    deadline_s: float,
    initialise: Callable[[], None] | None = None,
) -> Iterator[ResultT | str]:
    """Yield ``read(item)`` for each item in order, or a message if its process crashed or timed out.

    Outside :func:`share_readers`, it starts its own processes, up to one per core.

    Args:
        read: The function to run. It must be picklable, and must neither raise nor return None, which stands for a
            failed process.
        deadline_s: The time limit for each item.
        initialise: Called once in each process before it first runs ``read``.
    """
    for result in _map_in_readers(read, items, deadline_s, initialise):
        yield f"the decoder crashed, or took more than {deadline_s:g} s" if result is None else result


def _map_in_readers[ItemT, ResultT](
    read: Callable[[ItemT], ResultT], items: Sequence[ItemT], deadline_s: float, initialise: Callable[[], None] | None
) -> Iterator[ResultT | None]:
    """Yield ``read(item)`` for each item, or None if its process failed."""
    if (shared := _shared_readers.get()) is None:
        return map_in_subprocesses(read, items, cores(), deadline_s, partial(_initialise_process, initialise))
    pool, num_processes = shared
    return pool.map([(initialise, read, item) for item in items], num_processes, deadline_s)


def format_error_note(error: Exception) -> str:
    """Return the note that the page shows for an image that could not be made.

    A decoder or a model may raise any exception, so the note names its type unless it is a :class:`VideoError`.
    """
    return str(error) if isinstance(error, VideoError) else f"{type(error).__name__}: {error}"


def _run_task[ItemT, ResultT](
    initialised_functions: set[object], task: tuple[Callable[[], None] | None, Callable[[ItemT], ResultT], ItemT]
) -> ResultT:
    """Run one task in a process of the pool, and initialise the process first if the task's function is new to it.

    Args:
        initialised_functions: The reading functions that this process has been initialised for. It is updated in place.
        task: An optional initialiser, the reading function, and its argument.
    """
    initialise, read, item = task
    if read not in initialised_functions:
        _initialise_process(initialise)
        initialised_functions.add(read)
    return read(item)


def _initialise_process(then: Callable[[], None] | None) -> None:
    """Silence a reader process's stderr, limit OpenCV to one thread, and call the initialiser ``then`` if it is given."""
    silence_stderr()
    cv2.setNumThreads(1)
    if then is not None:
        then()
