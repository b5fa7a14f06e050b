"""The path of a file or folder in an archive."""

import errno
import io
import os
import posixpath
import stat
from collections.abc import Callable, Iterator
from dataclasses import dataclass, replace
from pathlib import Path, PurePosixPath
from typing import IO, Any, TypeVar

from faceloom.storage._archives.entries import ArchiveEntry, ArchiveError
from faceloom.storage._archives.index import ArchiveIndex, read_index
from faceloom.storage._archives.names import clean_name
from faceloom.storage._archives.reading import MemberFile, is_too_large, read_chunks
from faceloom.storage._archives.shelf import move_from_member_cache
from faceloom.storage._urls import _is_url, parse_path
from faceloom.storage.transfers import TooLarge

T = TypeVar("T")

_IN_MEMORY_BYTES = 256 << 20


@dataclass(frozen=True, order=True)
class MemberPath:
    """The reading half of ``Path``. ``member`` is empty for the archive's top folder, whose text is ``ARCHIVE!``."""

    archive: str
    member: str

    def __str__(self) -> str:
        return f"{self.archive}!/{self.member}".removesuffix("/")

    def __truediv__(self, name: str | os.PathLike[str]) -> "MemberPath":
        return replace(self, member=clean_name(posixpath.normpath(f"./{self.member}/{name}")))

    @property
    def path(self) -> str:
        """As a ``UPath`` has it: what the keys of a listing begin with."""
        return str(self)

    @property
    def name(self) -> str:
        return str(self).rpartition("/")[2]

    @property
    def suffix(self) -> str:
        return PurePosixPath(self.member).suffix

    @property
    def stem(self) -> str:
        return self.name.removesuffix(self.suffix)

    @property
    def parts(self) -> tuple[str, ...]:
        return (*self.parent.parts, self.name)

    @property
    def parent(self) -> Any:
        return replace(self, member=self.member.rpartition("/")[0]) if self.member else parse_path(self.archive).parent

    @property
    def parents(self) -> tuple[Any, ...]:
        return (self.parent, *self.parent.parents)

    def with_name(self, name: str) -> Any:
        return self.parent / name

    def with_suffix(self, suffix: str) -> Any:
        return self.with_name(self.stem + suffix)

    def as_posix(self) -> str:
        return str(self)

    def relative_to(self, other: object) -> PurePosixPath:
        return PurePosixPath(str(self)).relative_to(str(other))

    def is_relative_to(self, other: object) -> bool:
        return PurePosixPath(str(self)).is_relative_to(str(other))

    def is_absolute(self) -> bool:
        return _is_url(self.archive) or self.archive.startswith("/")

    def absolute(self) -> "MemberPath":
        return self if self.is_absolute() else replace(self, archive=str(Path(self.archive).absolute()))

    def resolve(self) -> "MemberPath":
        """Resolves only the archive's folder: a link's target may have a name that means no archive."""
        file = Path(self.archive)
        return self if _is_url(self.archive) else replace(self, archive=str(file.parent.resolve() / file.name))

    def exists(self) -> bool:
        return self.is_file() or self.is_dir()

    def is_file(self) -> bool:
        return self._holds(lambda index: index.find(self.member) is not None)

    def is_dir(self) -> bool:
        return self._holds(lambda index: not self.member or any(index.list_members(self.member)))

    def stat(self) -> os.stat_result:
        """Only the kind and the size are set."""
        mode, size = (stat.S_IFDIR, 0) if self.is_dir() else (stat.S_IFREG, self._use(lambda _, entry: entry.size))
        return os.stat_result((mode, 0, 0, 1, 0, 0, size, 0, 0, 0), {"st_mtime_ns": 0})

    def iterdir(self) -> Iterator["MemberPath"]:
        return (self / each["name"].rpartition("/")[2] for each in self.list_entries())

    def open(self, mode: str = "r", buffering: int = -1, **as_text: Any) -> IO[Any]:
        if mode not in ("r", "rt", "rb"):
            raise OSError(errno.EROFS, "an archive is only read", str(self))
        file = io.BufferedReader(self._use(MemberFile), max(buffering, io.DEFAULT_BUFFER_SIZE))
        return file if mode == "rb" else io.TextIOWrapper(file, **as_text)

    def read_text(self, encoding: str = "utf-8", errors: str | None = None) -> str:
        return io.TextIOWrapper(io.BytesIO(self.read_bytes()), encoding, errors).read()

    def read_bytes(self, start: int | None = None, stop: int | None = None) -> bytes:
        """The content, or a slice of it. Raises :class:`ArchiveError`, also for more than 256 MiB."""

        def read(index: ArchiveIndex, entry: ArchiveEntry) -> bytes:
            wanted = range(entry.size)[start:stop]
            if len(wanted) > _IN_MEMORY_BYTES:
                raise ArchiveError(str(self), "is too large to be read into memory; unpack it first")
            if len(wanted) == entry.size:
                return b"".join(read_chunks(index, entry))
            with MemberFile(index, entry) as file:
                file.seek(wanted.start)
                return file.read(len(wanted)) or b""

        return self._use(read)

    def download(self, local: Path, max_bytes: int | None) -> None:
        """As :func:`faceloom.storage.transfers.download`. Raises :class:`ArchiveError` for a bad member."""

        def copy(index: ArchiveIndex, entry: ArchiveEntry) -> None:
            if max_bytes is not None and is_too_large(index, entry, max_bytes):
                raise TooLarge
            if not move_from_member_cache(index, entry, local):
                with local.open("wb") as file:
                    file.writelines(read_chunks(index, entry))

        self._use(copy)

    def walk_files(self, *, fresh: bool = True) -> Iterator[dict[str, Any]]:
        """Each file below this folder, as fsspec would describe it, with ``ETag`` and ``problem``.

        Raises :class:`ArchiveError` if the archive is so faulty that there is none.
        """
        index = read_index(self.archive, fresh=fresh)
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
        """The files and folders directly in this folder."""
        above = f"{self}/"
        found = {}
        for file in self.walk_files(fresh=not self.member):
            name, below, _ = file["name"].removeprefix(above).partition("/")
            found[name] = {"name": above + name, "size": 0, "type": "directory"} if below else file
        return list(found.values())

    def _holds(self, test: Callable[[ArchiveIndex], bool]) -> bool:
        try:
            return test(read_index(self.archive, fresh=False))
        except (FileNotFoundError, NotADirectoryError):
            return False

    def _use(self, read: Callable[[ArchiveIndex, ArchiveEntry], T]) -> T:
        """Call ``read``; once more if it failed because the archive was replaced."""
        index = read_index(self.archive, fresh=False)
        try:
            return read(index, index.require(self.member))
        except OSError:
            if (now := read_index(self.archive)).key == index.key:
                raise
        return read(now, now.require(self.member))
