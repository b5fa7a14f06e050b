"""Reads pictures from sources, each in a separate process and under a deadline, because some files crash the decoder."""

import os
from collections.abc import Callable, Iterator, Sequence
from functools import partial
from typing import Any, TypeVar

import cv2

from faceloom.curation.footage._composite.names import split_fps_suffix
from faceloom.curation.footage.video import VideoError
from faceloom.host.machine import cores
from faceloom.runtime.subprocesses import _SubprocessPool, apart
from faceloom.storage._archives.names import split_member_path
from faceloom.storage.location import is_remote, location

_ItemT = TypeVar("_ItemT")
_ResultT = TypeVar("_ResultT")

WITHHELD_NOTE = "samples of this source were removed, perhaps by a takedown"
"""Why a source has no pictures: a frame shows everybody in it, also a person who was taken down."""


def explain_unreadable(path: str, called: str = "the source file") -> str:
    """Why no picture can be read from ``path``, which the sentence calls ``called``; "" if that is worth a try."""
    holder = get_container_path(path)
    if "://" in holder and is_remote(location(holder)):
        return f"{called} is remote, and only local sources have pictures"
    return "" if os.path.exists(holder) else f"{called} no longer exists"  # noqa: PTH110  # a page asks 20 000 times


def get_container_path(path: str) -> str:
    """What holds the source: its archive, the folder of its frames, or the file itself."""
    if member := split_member_path(path):
        return member[0]
    return str(location(path).parent) if split_fps_suffix(path) else path


class ReaderProcessPool(_SubprocessPool[Any, Any]):
    """Up to ``count`` processes that serve several calls of :func:`read_in_subprocesses`, because each start takes seconds."""

    def __init__(self, count: int) -> None:
        super().__init__(partial(_serve, set()))
        self.count = count


def read_in_subprocesses(
    read: Callable[[_ItemT], _ResultT],
    items: Sequence[_ItemT],
    deadline_s: float,
    start: Callable[[], None] | None = None,
    readers: ReaderProcessPool | None = None,
) -> Iterator[_ResultT | str]:
    """``read(item)`` for each item in order, or why its process gave no answer. Each process calls ``start`` first.

    Without ``readers``, there is a new process for each core.
    """
    if readers is None:
        results = apart(read, items, cores(), deadline_s, partial(_start, start))
    else:
        results = readers.map([(start, read, item) for item in items], readers.count, deadline_s)
    for result in results:
        yield f"its decoder crashed, or took more than {deadline_s:g} s" if result is None else result


def format_error_note(error: Exception) -> str:
    """What the page says in place of a picture. A decoder or a model may raise anything."""
    return str(error) if isinstance(error, VideoError) else f"{type(error).__name__}: {error}"


def _serve(
    started: set[object], task: tuple[Callable[[], None] | None, Callable[[_ItemT], _ResultT], _ItemT]
) -> _ResultT:
    start, read, item = task
    if read not in started:
        _start(start)
        started.add(read)
    return read(item)


def _start(then: Callable[[], None] | None) -> None:
    # MediaPipe and FFmpeg write to stderr directly, which would garble the progress display.
    os.dup2(os.open(os.devnull, os.O_WRONLY), 2)
    cv2.setNumThreads(1)
    if then is not None:
        then()
