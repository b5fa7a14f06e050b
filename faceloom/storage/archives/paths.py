"""A ``pathlib``-like path for a file or folder in an archive, written as ``ARCHIVE!/name``.

Members are looked up in the archive's index, which is built on first use. ``read_index(fresh=False)`` trusts for a few
seconds that a remote archive has not changed. An index's ``key`` changes when the archive is replaced.
"""

import errno
import io
import os
import posixpath
import stat
from collections.abc import Callable, Iterator
from dataclasses import dataclass, replace
from pathlib import Path, PurePosixPath
from typing import IO, Any

from faceloom.storage.archives.entries import ArchiveEntry, ArchiveError
from faceloom.storage.archives.index import ArchiveIndex, read_index
from faceloom.storage.archives.member_reader import MemberFile, is_too_large, read_chunks
from faceloom.storage.archives.names import clean_name
from faceloom.storage.archives.shelf import move_from_member_cache
from faceloom.storage.storage_errors import TooLarge
from faceloom.storage.urls import is_url, parse_path

_MAX_IN_MEMORY_BYTES = 256 << 20


@dataclass(frozen=True, order=True)
class MemberPath:
    """A path inside an archive, with the methods of ``Path`` that only read.

    Attributes:
        archive: The archive's path or URL.
        member: The name within the archive. It is empty for the top folder, which is written as ``ARCHIVE!``.
    """

    archive: str
    member: str

    def __str__(self) -> str:
        return f"{self.archive}!/{self.member}".removesuffix("/")

    def __truediv__(self, name: str | os.PathLike[str]) -> "MemberPath":
        return replace(self, member=clean_name(posixpath.normpath(f"./{self.member}/{name}")))

    @property
    def path(self) -> str:
        """The text with which the names in a listing of this folder begin. It mirrors ``UPath.path``."""
        return str(self)

    @property
    def name(self) -> str:
        """The last component of the path. For the top folder, it is the archive's file name followed by ``!``."""
        return str(self).rpartition("/")[2]

    @property
    def suffix(self) -> str:
        """The member's file extension, including the dot."""
        return PurePosixPath(self.member).suffix

    @property
    def stem(self) -> str:
        """The last component of the path without its suffix."""
        return self.name.removesuffix(self.suffix)

    @property
    def parts(self) -> tuple[str, ...]:
        """The components of the path, including those that lead to the archive."""
        return (*self.parent.parts, self.name)

    @property
    def parent(self) -> Any:
        """The enclosing folder. For the archive's top folder, it is the folder that contains the archive."""
        return replace(self, member=self.member.rpartition("/")[0]) if self.member else parse_path(self.archive).parent

    @property
    def parents(self) -> tuple[Any, ...]:
        """All enclosing folders, nearest first, including those outside the archive."""
        return (self.parent, *self.parent.parents)

    def with_name(self, name: str) -> Any:
        """Return the path with its last component replaced."""
        return self.parent / name

    def with_suffix(self, suffix: str) -> Any:
        """Return the path with its suffix replaced."""
        return self.with_name(self.stem + suffix)

    def as_posix(self) -> str:
        """Return the path as text."""
        return str(self)

    def relative_to(self, other: object) -> PurePosixPath:
        """Return the path relative to ``other``, or raise ``ValueError`` if it does not lie below that."""
        return PurePosixPath(str(self)).relative_to(str(other))

    def is_relative_to(self, other: object) -> bool:
        """Return whether the path equals ``other`` or lies below it."""
        return PurePosixPath(str(self)).is_relative_to(str(other))

    def is_absolute(self) -> bool:
        """Return whether the archive is given by a URL or an absolute path."""
        return is_url(self.archive) or self.archive.startswith("/")

    def absolute(self) -> "MemberPath":
        """Return the path with the archive's location made absolute."""
        return self if self.is_absolute() else replace(self, archive=str(Path(self.archive).absolute()))

    def resolve(self) -> "MemberPath":
        """Return the path with the symlinks in a local archive's folder resolved.

        A link to the archive itself is kept, because its target may have a name that is not recognised as an archive.
        """
        file = Path(self.archive)
        return self if is_url(self.archive) else replace(self, archive=str(file.parent.resolve() / file.name))

    def exists(self) -> bool:
        """Return whether the archive exists and has a file or folder at this path."""
        return self.is_file() or self.is_dir()

    def is_file(self) -> bool:
        """Return whether the archive exists and has a file at this path."""
        return self._test_index(lambda index: index.find(self.member) is not None)

    def is_dir(self) -> bool:
        """Return whether this is the top folder of an existing archive, or a folder with files below it."""
        return self._test_index(lambda index: not self.member or any(index.list_members(self.member)))

    def stat(self) -> os.stat_result:
        """Return a ``stat`` result in which only the file type and the size are meaningful."""
        mode, size = (
            (stat.S_IFDIR, 0) if self.is_dir() else (stat.S_IFREG, self._read_with_entry(lambda _, entry: entry.size))
        )
        return os.stat_result((mode, 0, 0, 1, 0, 0, size, 0, 0, 0), {"st_mtime_ns": 0})

    def iterdir(self) -> Iterator["MemberPath"]:
        """Iterate over the files and folders directly in this folder."""
        return (self / entry["name"].rpartition("/")[2] for entry in self.list_entries())

    def open(self, mode: str = "r", buffering: int = -1, **text_options: Any) -> IO[Any]:
        """Open the member as a seekable binary or text file. Any mode that is not read-only raises ``OSError``."""
        if mode not in ("r", "rt", "rb"):
            raise OSError(errno.EROFS, "archives are read-only", str(self))
        file = io.BufferedReader(self._read_with_entry(MemberFile), max(buffering, io.DEFAULT_BUFFER_SIZE))
        return file if mode == "rb" else io.TextIOWrapper(file, **text_options)

    def read_text(self, encoding: str = "utf-8", errors: str | None = None) -> str:
        """Return the member's content as text, with universal newlines."""
        return io.TextIOWrapper(io.BytesIO(self.read_bytes()), encoding, errors).read()

    def read_bytes(self, start: int | None = None, stop: int | None = None) -> bytes:
        """Return the member's content, or the slice from ``start`` to ``stop``.

        Raises:
            ArchiveError: If the member cannot be read, or more than 256 MiB are requested.
        """

        def read(index: ArchiveIndex, entry: ArchiveEntry) -> bytes:
            byte_range = range(entry.size)[start:stop]
            if len(byte_range) > _MAX_IN_MEMORY_BYTES:
                raise ArchiveError(str(self), "is too large to be read into memory; unpack it first")
            if len(byte_range) == entry.size:
                return b"".join(read_chunks(index, entry))
            with MemberFile(index, entry) as file:
                file.seek(byte_range.start)
                return file.read(len(byte_range)) or b""

        return self._read_with_entry(read)

    def download(self, local: Path, max_bytes: int | None) -> None:
        """Copy the member's content to the file ``local``.

        Raises:
            TooLarge: If the member exceeds ``max_bytes``. A member of a local archive is exempt unless it expands to
                more than twice its ``ArchiveEntry.packed``, which is normally its size within the archive.
            ArchiveError: If the member cannot be read.
        """

        def copy(index: ArchiveIndex, entry: ArchiveEntry) -> None:
            if max_bytes is not None and is_too_large(index, entry, max_bytes):
                raise TooLarge

            # A member of a remote archive may already be on this node, if it was fetched to find the video's duration.
            if not move_from_member_cache(index, entry, local):
                with local.open("wb") as file:
                    file.writelines(read_chunks(index, entry))

        self._read_with_entry(copy)

    def walk_files(self, *, fresh: bool = True) -> Iterator[dict[str, Any]]:
        """Yield an fsspec-style description of each file at any depth below this folder, with ``ETag`` and ``problem``.

        Members with ``..`` as a component of their name are skipped.

        Args:
            fresh: Always check whether a remote archive has changed, even if it was checked a moment ago.

        Raises:
            ArchiveError: If there are no files because the archive is faulty.
            FileNotFoundError: If the archive or this folder does not exist.
        """
        index = read_index(self.archive, fresh=fresh)

        # Only the top folder of an intact archive may be empty. Otherwise, ``require`` raises the error that explains
        # why nothing is here, unless the path is that of a readable file.
        if (self.member or index.problem) and not any(index.list_members(self.member)):
            index.require(self.member)
        for name, size, version, problem in index.list_members(self.member):
            if "/../" not in f"/{name}/":
                yield {
                    "name": f"{self.archive}!/{name}",
                    "size": size,
                    "type": "file",
                    "ETag": version,
                    "problem": problem,
                }

    def list_entries(self) -> list[dict[str, Any]]:
        """Return an fsspec-style description of each file and folder directly in this folder."""
        prefix = f"{self}/"
        entries_by_name = {}

        # Only a listing of the top folder forces a check for a changed archive, so a walk does not repeat it for each
        # subfolder.
        for file in self.walk_files(fresh=not self.member):
            name, separator, _ = file["name"].removeprefix(prefix).partition("/")
            entries_by_name[name] = {"name": prefix + name, "size": 0, "type": "directory"} if separator else file
        return list(entries_by_name.values())

    def _test_index(self, test: Callable[[ArchiveIndex], bool]) -> bool:
        """Return the result of ``test`` for the archive's index, or False if the archive does not exist."""
        try:
            return test(read_index(self.archive, fresh=False))
        except FileNotFoundError, NotADirectoryError:
            return False

    def _read_with_entry[T](self, read: Callable[[ArchiveIndex, ArchiveEntry], T]) -> T:
        """Call ``read`` with the index and this member's entry, and retry once if the archive was replaced."""
        index = read_index(self.archive, fresh=False)
        try:
            return read(index, index.require(self.member))
        except OSError:
            if (fresh_index := read_index(self.archive)).key == index.key:
                raise
        return read(fresh_index, fresh_index.require(self.member))
