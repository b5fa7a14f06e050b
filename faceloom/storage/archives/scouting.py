"""Prefetch the headers of a long remote tar in parallel, although only each header says where the next one is.

The part of the tar ahead of the scan is divided into segments. A *scout* searches one segment for a block that looks
like a header, follows the members from there, and returns the bytes that it read. Scouts are started in batches, or
*waves*.

The scan itself still begins at the first header, and merely finds its bytes already fetched. A scout that was misled,
for example by a tar inside the tar, therefore only costs time.
"""

from collections.abc import Callable, Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from contextvars import copy_context
from functools import partial
from tarfile import BLOCKSIZE

from faceloom.storage.archives.entries import FormatError
from faceloom.storage.archives.parts import MAX_READ_THROUGH_BYTES, ArchiveCursor, ArchiveFiles
from faceloom.storage.archives.tars import parse_header, scan_tar

PrefetchedBytes = dict[int, bytes]
"""The result of each read that a scout made, by its offset in the tar."""
ParallelMap = Callable[[Callable[[int], PrefetchedBytes], Sequence[int]], Iterator[PrefetchedBytes]]
"""A parallel ``map``. It calls a scout function with each start offset, and yields the results in order."""
_MEMBERS = 128
"""How many large members must be passed before the first wave, and how many a segment is expected to hold.

A scout's search for its first header fetches about half of one member.
"""
_WAVE_GROWTH = 16
"""A wave is planned to cover this many times as many members as were passed since the previous one began."""
_MAX_SCOUTS_PER_WAVE = 2048
_NUM_THREADS = 16
_SEARCHED_FRACTION = 1 / 16
"""A scout gives up if there is no header in this first fraction of its segment."""
_MAX_SCOUT_BYTES = 4 << 20
"""A scout stops once it has recorded more than this many bytes."""
_CHECKSUM_OFFSET = 148
"""The offset in a tar header of the checksum, an octal number that begins with a zero or a space."""


def map_threads(scout: Callable[[int], PrefetchedBytes], starts: Sequence[int]) -> Iterator[PrefetchedBytes]:
    """Call ``scout`` with each start offset in threads, and yield the results in order.

    This is the :data:`ParallelMap` for a single process.
    """
    context = copy_context()  # The context carries the storage settings into the threads.
    for batch_start in range(0, len(starts), _NUM_THREADS):
        pool = ThreadPoolExecutor(_NUM_THREADS)
        results = pool.map(
            lambda start: context.copy().run(scout, start), starts[batch_start : batch_start + _NUM_THREADS]
        )
        pool.shutdown(wait=False)
        yield from results


class PrefetchingCursor(ArchiveCursor):
    """A cursor for scanning a remote tar, which serves reads from the bytes that scouts have prefetched.

    The sizes of the members in one wave determine the length of the next wave's segments. Bytes that no scout has
    fetched are read by the base class, a buffered reader. Its ``position`` is the current offset, its ``parts`` are
    the tar's files, and its ``stop`` is here the tar's size.
    """

    def __init__(self, parts: ArchiveFiles, spread: ParallelMap) -> None:
        super().__init__(parts)
        self._spread = spread
        self._prefetched: PrefetchedBytes = {}
        self._scout_results: Iterator[PrefetchedBytes] = iter(())
        self._pending_starts = range(0)
        """The start offsets of the segments whose results have not been collected yet."""
        self._wave_start = 0
        self._wave_stop = 0
        self._num_large_members = 0

    def read(self, count: int) -> bytes:
        """Return the next ``count`` bytes, or fewer at the end. This may start a wave of scouts."""
        if self._num_large_members >= _MEMBERS and self.position >= self._wave_stop:
            self._send_wave()

        # Collect the result of each segment that the scan has reached.
        while self._pending_starts and self.position >= self._pending_starts[0]:
            still_ahead = {offset: data for offset, data in self._prefetched.items() if offset >= self.position}
            self._prefetched = next(self._scout_results) | still_ahead
            self._pending_starts = self._pending_starts[1:]
        if len(data := self._prefetched.get(self.position, b"")) < count:
            return super().read(count)
        super().skip(count)
        return data[:count]

    def skip(self, count: int) -> None:
        """Advance by ``count`` bytes. A long skip is counted as one large member."""
        self._num_large_members += count > MAX_READ_THROUGH_BYTES
        super().skip(count)

    def _send_wave(self) -> None:
        """Start the next wave of scouts from the current position, with segments sized from the members just passed."""
        # A segment spans ``_MEMBERS`` times the mean distance between the large members since the last wave began. It
        # is rounded down to whole tar blocks, because headers begin only at multiples of the block size.
        segment_bytes = (
            (self.position - self._wave_start) * _MEMBERS // self._num_large_members // BLOCKSIZE * BLOCKSIZE
        )
        self._wave_start = self.position - self.position % BLOCKSIZE
        self._wave_stop = self._wave_start + segment_bytes * min(
            _MAX_SCOUTS_PER_WAVE, _WAVE_GROWTH * self._num_large_members // _MEMBERS
        )
        self._pending_starts = range(self._wave_start, min(self._wave_stop, self.stop), segment_bytes)
        self._num_large_members = 0
        self._scout_results = self._spread(partial(_scout_segment, self.parts, segment_bytes), self._pending_starts)


class _RecordingCursor(ArchiveCursor):
    """A cursor that records the result of each read in ``reads``, and counts down the bytes that it may still record."""

    def __init__(self, parts: ArchiveFiles, position: int) -> None:
        super().__init__(parts, position)
        self.reads: PrefetchedBytes = {}
        self.room = _MAX_SCOUT_BYTES

    def read(self, count: int) -> bytes:
        """Return and record the next ``count`` bytes."""
        offset = self.position
        self.reads[offset] = super().read(count)
        self.room = self.room - count
        return self.reads[offset]


def _scout_segment(parts: ArchiveFiles, segment_bytes: int, start: int) -> PrefetchedBytes:
    """Return the bytes that a scan would read for the members that begin in one segment.

    The result may be incomplete. Errors are ignored, because the real scan will meet the same fault.
    """
    reads: PrefetchedBytes = {}
    with suppress(FormatError, OSError):
        if (header_offset := _find_header(parts, start, segment_bytes)) is not None:
            reads = (cursor := _RecordingCursor(parts, header_offset)).reads

            # Scan only for the reads that this causes. The lambda would look up the targets of hard links, which do not
            # matter.
            for _ in scan_tar(parts, cursor, lambda _: None):
                if cursor.position >= start + segment_bytes or cursor.room < 0:
                    break
    return reads


def _find_header(parts: ArchiveFiles, start: int, segment_bytes: int) -> int | None:
    """Return the offset of the first valid tar header near the start of a segment, or None if there is none."""
    stop = min(start + int(segment_bytes * _SEARCHED_FRACTION), parts.size)

    # Let the first request fetch half of an average member, the expected distance to the next header.
    cursor = ArchiveCursor(parts, start, stop, segment_bytes // _MEMBERS // 2)
    for offset in range(start, stop - BLOCKSIZE, BLOCKSIZE):
        block = cursor.read(BLOCKSIZE)

        # Test the checksum's first byte before parsing, which cheaply rules out most blocks of video.
        if block.startswith((b"0", b" "), _CHECKSUM_OFFSET) and parse_header(block):
            return offset
    return None
