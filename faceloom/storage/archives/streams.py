"""Give a library a file object for an archive, and tell the library's errors from those of the storage."""

import io
import os
from collections.abc import Iterator
from contextlib import contextmanager

from faceloom.storage.archives.byte_ranges import ArchiveCursor
from faceloom.storage.archives.entries import DAMAGED_MESSAGE, FormatError


class ArchiveStream(io.RawIOBase):
    """A seekable, read-only file for a whole archive, which may be remote or split into several files.

    Attributes:
        cursor: Does the reading. Its ``stop`` limits how far it reads ahead, also after a seek.
    """

    def __init__(self, cursor: ArchiveCursor) -> None:
        self.cursor = cursor
        self._error: BaseException | None = None

    def readable(self) -> bool:
        """Return True."""
        return True

    def seekable(self) -> bool:
        """Return True."""
        return True

    def seek(self, offset: int, whence: int = os.SEEK_SET) -> int:
        """Move to a position and return it, without reading anything."""
        cursor = self.cursor
        if (position := max(0, offset + (0, cursor.position, cursor.parts.size)[whence])) != cursor.position:
            self.cursor = cursor.move_to(position)
        return position

    def read(self, size: int = -1) -> bytes:
        """Return the next ``size`` bytes, or fewer at the end of the archive."""
        try:
            return self._read(max(0, self.cursor.parts.size - self.cursor.position) if size < 0 else size)
        except BaseException as error:
            self._error = error
            raise

    @contextmanager
    def translate_errors(self, problem: str = DAMAGED_MESSAGE) -> Iterator[None]:
        """Convert a library's errors in the block to a :class:`FormatError` with the message ``problem``.

        If a read has failed, its error is raised instead. Libraries wrap such an error or raise the same classes
        themselves, and an outage must not be recorded as a damaged archive.
        """
        self._error = None
        try:
            yield
        except FormatError, MemoryError:
            raise
        except Exception as error:
            if self._error is not None:
                raise self._error from self._error.__cause__
            raise FormatError(problem) from error

    def _read(self, size: int) -> bytes:
        """Read from the cursor. Subclasses add their limits here."""
        return self.cursor.read(size)
