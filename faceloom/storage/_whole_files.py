"""Files that are either whole or missing, even after a crash or a power cut.

A file is written under a temporary name in its own folder, because a rename is atomic only within a file system. It is
flushed to disk and renamed. Then the folder is flushed too; otherwise a rename could be lost after it was reported. A
remote file is uploaded: an object store shows an object only when it has all of it.
"""

import io
import os
import re
import secrets
import shutil
from collections.abc import Callable, Container, Iterable, Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager, suppress
from contextvars import copy_context
from datetime import datetime
from pathlib import Path
from typing import TYPE_CHECKING, BinaryIO, TypeVar

from faceloom.errors import UserError
from faceloom.host._files import FILE_BROWSER_FILES, sync_folder
from faceloom.storage import transfers
from faceloom.storage._remote_files import copy_file, delete_file, list_entries
from faceloom.storage.location import is_remote

if TYPE_CHECKING:
    import pyarrow as pa

_TEMPORARY_SUFFIX = ".faceloom-tmp"
_CONNECTIONS = 16
_AHEAD = 64
_PART = re.compile(r"part-(\d+)\.parquet")
_T = TypeVar("_T")


def write_atomic(path: Path, data: bytes | Callable[[BinaryIO], object]) -> None:
    """Create or replace ``path`` with ``data``, or with what ``data(stream)`` writes.

    The folder must exist. If the callback raises or the process dies, ``path`` stays as it was. An exception also removes
    the temporary file; after a death, :func:`remove_temporaries` does. For a remote path, the callback writes to a local
    file, because closing a remote one after an exception would commit it.
    """
    if is_remote(path):
        _write_remote(path, data)
        return
    with replacement(path) as stream:
        if callable(data):
            data(stream)
        else:
            stream.write(data)


@contextmanager
def replacement(path: Path) -> Iterator[BinaryIO]:
    """A new file that replaces the local ``path`` if the block ends without an exception.

    Writers that need a name can open and write ``stream.name``.
    """
    temporary = path.with_name(f".{path.name}.{secrets.token_hex(4)}{_TEMPORARY_SUFFIX}")
    try:
        with temporary.open("xb") as stream:
            yield stream
            stream.flush()
            os.fsync(stream.fileno())
        temporary.replace(path)
    except BaseException:
        temporary.unlink(missing_ok=True)
        raise
    sync_folder(path.parent)


def read_bytes(path: Path) -> bytes:
    """The bytes of a file. Remote reads are retried, see :mod:`faceloom.storage.transfers`."""
    return transfers.read_bytes(path) if is_remote(path) else path.read_bytes()


def read_range(path: Path, start: int, nbytes: int) -> bytes:
    """``nbytes`` of a file from ``start`` on, or as many as there are. The numbers may come from an untrusted source."""
    start = max(0, start)
    nbytes = max(0, nbytes)
    if is_remote(path):
        return transfers.read_bytes(path, start, start + nbytes) if nbytes else b""
    with path.open("rb") as stream:
        # A read allocates all the memory that is requested.
        size = stream.seek(0, 2)
        start = stream.seek(min(start, size))
        return stream.read(min(nbytes, size - start))


def write_table(path: Path, table: "pa.Table") -> None:
    """Write a Parquet file with page checksums, whole or not at all, and the folder that it lies in."""
    make_folder(path.parent)
    write_atomic(path, _serialise_table(table))


def _serialise_table(table: "pa.Table") -> bytes:
    import pyarrow.parquet as pq  # not every user of this module has tables

    buffer = io.BytesIO()
    pq.write_table(table, buffer, write_page_checksum=True)
    return buffer.getvalue()


def parquet_source(path: Path) -> Path | BinaryIO:
    """What pyarrow reads a small Parquet file from. A remote file is fetched whole, in one request."""
    return io.BytesIO(transfers.read_bytes(path)) if is_remote(path) else path


def parquet_sources(paths: Sequence[Path]) -> Iterator[tuple[Path, Path | BinaryIO]]:
    """Each path with its :func:`parquet_source`, in order. Many remote files are fetched at the same time."""
    remote = [path for path in paths if is_remote(path)]
    if not remote:
        yield from ((path, path) for path in paths)
        return
    with ThreadPoolExecutor(_CONNECTIONS) as pool:
        for start in range(0, len(paths), _AHEAD):
            some = paths[start : start + _AHEAD]
            read = [pool.submit(copy_context().run, parquet_source, path) for path in some]
            yield from zip(some, (each.result() for each in read), strict=True)


def map_parts(root: Path, read: Callable[[int], _T], parts: Iterable[int]) -> list[_T]:
    """What ``read`` gives for each of ``parts``. If ``root`` is remote, many are read at the same time."""
    if not is_remote(root):
        return list(map(read, parts))
    with ThreadPoolExecutor(_CONNECTIONS) as pool:
        return [each.result() for each in [pool.submit(copy_context().run, read, part) for part in parts]]


def part_numbers(folder: Path) -> list[int]:
    """The numbers of the :func:`part_tables`. Making a remote path for each takes longer than the listing."""
    return sorted(int(found[1]) for name in file_names(folder) if (found := _PART.fullmatch(name)))


def part_tables(folder: Path, but: Container[int] = ()) -> list[Path]:
    """The files ``part-NNNNN.parquet`` in ``folder``, ``but`` for some parts, by number, from one listing."""
    names = (name for name in file_names(folder) if (found := _PART.fullmatch(name)) and int(found[1]) not in but)
    return [folder / name for name in sorted(names, key=lambda name: (len(name), name))]


def file_names(folder: Path) -> set[str]:
    """The names in a folder, without a file manager's, from one listing; empty if the folder does not exist."""
    try:
        return set(list_entries(folder) if is_remote(folder) else os.listdir(folder)) - FILE_BROWSER_FILES  # noqa: PTH208 - makes no paths
    except (FileNotFoundError, NotADirectoryError):
        return set()


def file_sizes(folder: Path) -> dict[str, int]:
    """The size in bytes of each file directly in a folder, by name, from one listing; empty if the folder does not exist."""
    if not is_remote(folder):
        sizes = {}
        for path in folder.iterdir() if folder.is_dir() else ():
            with suppress(FileNotFoundError):  # another command has just renamed its temporary file
                sizes[path.name] = path.stat().st_size
        return sizes
    return {name: entry["size"] for name, entry in list_entries(folder).items() if entry["type"] == "file"}


def change_times(folder: Path) -> dict[str, float]:
    """When each entry of a folder was last written or put there, by the storage's clock; 0 if that is not known.

    Copying and restoring can keep the time of modification, but not this time.
    """
    times = {}
    if is_remote(folder):
        for name, entry in list_entries(folder).items():
            time = entry.get("mtime") or entry.get("last_modified")
            times[name] = time.timestamp() if isinstance(time, datetime) else 0.0
        return times
    for name in file_names(folder):
        with suppress(FileNotFoundError):
            times[name] = (folder / name).lstat().st_ctime
    return times


def resolve(path: Path) -> Path:
    """The one name of a folder or URL."""
    return path if is_remote(path) else Path(os.path.realpath(path))


def make_folder(folder: Path) -> None:
    """Create ``folder`` and its parents durably. An existing folder is left as it is. Remote folders need not be created."""
    if is_remote(folder) or folder.is_dir():
        return
    make_folder(folder.parent)
    folder.mkdir(exist_ok=True)
    sync_folder(folder.parent)


def move_folder(folder: Path, target: Path) -> None:
    """Rename ``folder``, whose files must all be flushed, to ``target`` in the same parent: a missing or empty folder.

    Raises :class:`UserError` for remote folders, which cannot be renamed.
    """
    if is_remote(folder):
        raise UserError(
            f"{target} is remote, where a folder with many files cannot appear all at once; choose a local folder"
        )
    folder.replace(target)
    sync_folder(target.parent)


def move_file(path: Path, target: Path) -> None:
    """Move a file, which must be flushed, to ``target``, replacing what is there. Its folder must exist.

    If another process is moving it, too, both succeed.
    """
    if not is_remote(path):
        with suppress(FileNotFoundError):
            path.replace(target)
        sync_folder(target.parent)
        return
    with suppress(FileNotFoundError):
        copy_file(path, target)
        delete_file(path)


def remove_files(paths: Sequence[Path]) -> None:
    """Delete those of ``paths`` that exist, durably and in any order. They are in one storage."""
    if paths and is_remote(paths[0]):
        map_parts(paths[0], lambda number: delete_file(paths[number]), range(len(paths)))
        return
    there = [path for path in paths if os.path.lexists(path)]
    for path in there:
        path.unlink(missing_ok=True)
    for folder in {path.parent for path in there}:
        sync_folder(folder)


def files_below(folder: Path) -> list[Path]:
    """All files in a folder and the folders in it; none if there is no such folder."""
    if is_remote(folder):
        entries = ((folder / name, entry["type"]) for name, entry in list_entries(folder).items())
        return [file for path, kind in entries for file in ([path] if kind == "file" else files_below(path))]
    return [Path(at) / name for at, _, names in os.walk(folder) for name in names]


def remove_folder(folder: Path) -> None:
    """Delete a folder with all that is in it, if there is one."""
    if is_remote(folder):
        remove_files(files_below(folder))
    else:
        shutil.rmtree(folder, ignore_errors=True)


def is_temporary(path: Path) -> bool:
    """Whether the name is one that :func:`write_atomic` gives to unfinished files."""
    return path.name.startswith(".") and path.name.endswith(_TEMPORARY_SUFFIX)


def remove_temporaries(folder: Path) -> list[Path]:
    """Delete what dead writers left directly in ``folder``, and return the paths. Nobody may be writing to the folder.

    Remote writes leave none. If an upload to S3 was interrupted, a rule of the bucket must remove its remains.
    """
    if is_remote(folder):
        return []
    leftovers = sorted(path for path in folder.iterdir() if is_temporary(path)) if folder.is_dir() else []
    for path in leftovers:
        path.unlink(missing_ok=True)
    return leftovers


def _write_remote(path: Path, data: bytes | Callable[[BinaryIO], object]) -> None:
    if not callable(data):
        transfers.write_bytes(path, data)
        return
    local = transfers.current().scratch.file(path.suffix)
    try:
        with local.open("xb") as stream:
            data(stream)
        transfers.upload(local, path)
    finally:
        local.unlink(missing_ok=True)
