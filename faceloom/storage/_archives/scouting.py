"""Fetches the headers of a long remote tar side by side, although only each header says where the next one is.

A scout searches a stretch of the tar for a header, and follows the members from there. The scan itself still begins at the
first header, and merely finds its bytes fetched. So a scout that was misled, as by a tar in the tar, only costs time.
"""

from collections.abc import Callable, Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from contextvars import copy_context
from functools import partial
from tarfile import BLOCKSIZE

from faceloom.storage._archives.entries import FormatError
from faceloom.storage._archives.parts import MAX_READ_THROUGH_BYTES, ArchiveCursor, ArchiveFiles
from faceloom.storage._archives.tars import parse_header, scan_tar

PrefetchedBytes = dict[int, bytes]
"""By their position in the tar."""
ParallelMap = Callable[[Callable[[int], PrefetchedBytes], Sequence[int]], Iterator[PrefetchedBytes]]
"""As ``map``, but side by side."""
_MEMBERS = 128
"""So many large members come before the first scout, and are expected in a stretch. Its search fetches half of one."""
_GROWTH = 16
_MOST_SCOUTS = 2048
_THREADS = 16
_SEARCHED_SHARE = 1 / 16
_REPORT_BYTES = 4 << 20
_CHECKSUM_AT = 148


def map_threads(scout: Callable[[int], PrefetchedBytes], starts: Sequence[int]) -> Iterator[PrefetchedBytes]:
    """The :data:`ParallelMap` of one process."""
    context = copy_context()  # it has the settings of the storage
    for at in range(0, len(starts), _THREADS):
        threads = ThreadPoolExecutor(_THREADS)
        reports = threads.map(lambda start: context.copy().run(scout, start), starts[at : at + _THREADS])
        threads.shutdown(wait=False)
        yield from reports


class PrefetchingCursor(ArchiveCursor):
    """Sends scouts ahead in waves. The members of one wave say how long the stretches of the next are."""

    def __init__(self, parts: ArchiveFiles, spread: ParallelMap) -> None:
        super().__init__(parts)
        self._spread = spread
        self._reads: PrefetchedBytes = {}
        self._reports: Iterator[PrefetchedBytes] = iter(())
        self._starts = range(0)
        self._began = self._ends = self._members = 0

    def read(self, count: int) -> bytes:
        """The next ``count`` bytes; fewer only at the end."""
        if self._members >= _MEMBERS and self.position >= self._ends:
            self._send_wave()
        while self._starts and self.position >= self._starts[0]:
            beyond = {at: data for at, data in self._reads.items() if at >= self.position}
            self._starts, self._reads = self._starts[1:], next(self._reports) | beyond
        if len(data := self._reads.get(self.position, b"")) < count:
            return super().read(count)
        super().skip(count)
        return data[:count]

    def skip(self, count: int) -> None:
        """Pass over ``count`` bytes."""
        self._members += count > MAX_READ_THROUGH_BYTES
        super().skip(count)

    def _send_wave(self) -> None:
        step = (self.position - self._began) * _MEMBERS // self._members // BLOCKSIZE * BLOCKSIZE
        self._began = self.position - self.position % BLOCKSIZE
        self._ends = self._began + step * min(_MOST_SCOUTS, _GROWTH * self._members // _MEMBERS)
        self._starts = range(self._began, min(self._ends, self._stop), step)
        self._members = 0
        self._reports = self._spread(partial(_scout, self._parts, step), self._starts)


class _RecordingCursor(ArchiveCursor):
    def __init__(self, parts: ArchiveFiles, position: int) -> None:
        super().__init__(parts, position)
        self.reads: PrefetchedBytes = {}
        self.room = _REPORT_BYTES

    def read(self, count: int) -> bytes:
        at = self.position
        self.reads[at], self.room = super().read(count), self.room - count
        return self.reads[at]


def _scout(parts: ArchiveFiles, length: int, start: int) -> PrefetchedBytes:
    """What a scan reads of the members that begin in this stretch. If it fails, the scan will meet the same fault."""
    reads: PrefetchedBytes = {}
    with suppress(FormatError, OSError):
        if (header := _find_header(parts, start, length)) is not None:
            reads = (cursor := _RecordingCursor(parts, header)).reads
            for _ in scan_tar(parts, cursor, lambda _: None):
                if cursor.position >= start + length or cursor.room < 0:
                    break
    return reads


def _find_header(parts: ArchiveFiles, start: int, length: int) -> int | None:
    stop = min(start + int(length * _SEARCHED_SHARE), parts.size)
    cursor = ArchiveCursor(parts, start, stop, length // _MEMBERS // 2)
    for at in range(start, stop - BLOCKSIZE, BLOCKSIZE):
        block = cursor.read(BLOCKSIZE)
        if block.startswith((b"0", b" "), _CHECKSUM_AT) and parse_header(block):
            return at
    return None
