"""Read, write, list, move and delete local or remote files. A written file is whole or missing, even after a power failure.

A local file is written under a temporary name in its own folder, because a rename is atomic only within a file system.
It is flushed to disk and renamed. Then the folder is flushed too; otherwise a rename could be lost after it was
reported. A remote file is simply uploaded, because an object store shows an object only when it has all of it.

A *block* is a numbered group of a dataset's samples. Its files are named ``part-NNNNN``.
"""

import io
import os
import re
import secrets
import shutil
from collections.abc import Callable, Container, Iterable, Iterator, Sequence
from contextlib import contextmanager, suppress
from datetime import datetime
from pathlib import Path
from typing import TYPE_CHECKING, BinaryIO

from faceloom.errors import UserError
from faceloom.host.files import FILE_BROWSER_FILES, sync_folder
from faceloom.storage import transfers
from faceloom.storage.disk_space import name_disk_fault
from faceloom.storage.remote_files import copy_file, delete_file, list_entries
from faceloom.storage.threads import map_ahead
from faceloom.storage.urls import is_remote

if TYPE_CHECKING:
    import pyarrow as pa

TEMPORARY_SUFFIX = ".faceloom-tmp"
CONNECTIONS = 16
"""How many remote requests run at the same time."""
_PREFETCH_FILES = 64
"""How many small files are fetched ahead of the one that is needed next."""
_BLOCK_TABLE_PATTERN = re.compile(r"part-(\d+)\.parquet")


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
    """Yield a new file that atomically replaces the local ``path`` if the block ends without an exception.

    Writers that need a file name can open and write ``stream.name``.
    """
    temporary_path = path.with_name(f".{path.name}.{secrets.token_hex(4)}{TEMPORARY_SUFFIX}")
    try:
        with name_disk_fault(path, temporary_path), temporary_path.open("xb") as stream:
            yield stream
            with name_disk_fault(path):
                stream.flush()
                os.fsync(stream.fileno())
        with name_disk_fault(path):
            temporary_path.replace(path)
            sync_folder(path.parent)
    except BaseException:
        with suppress(OSError):  # A faulty disk may refuse this too, which must not hide the first error.
            temporary_path.unlink()
        raise


def read_bytes(path: Path) -> bytes:
    """Return the content of a local or remote file. Remote reads are retried; see :mod:`faceloom.storage.transfers`."""
    return transfers.read_bytes(path) if is_remote(path) else path.read_bytes()


def read_range(path: Path, start: int, nbytes: int) -> bytes:
    """Return up to ``nbytes`` bytes of a file from offset ``start``. Both numbers may come from an untrusted source."""
    start = max(0, start)
    nbytes = max(0, nbytes)
    if is_remote(path):
        return transfers.read_bytes(path, start, start + nbytes) if nbytes else b""
    with path.open("rb") as stream:
        # Clamp the range to the file, because a read allocates all the memory that is requested.
        size = stream.seek(0, 2)
        start = stream.seek(min(start, size))
        return stream.read(min(nbytes, size - start))


def write_table(path: Path, table: "pa.Table") -> None:
    """Atomically write a Parquet file with page checksums, creating its folder if necessary."""
    make_folder(path.parent)
    write_atomic(path, serialise_table(table))


def serialise_table(table: "pa.Table") -> bytes:
    """Return a table as the bytes of a Parquet file with page checksums."""
    import pyarrow.parquet as pq  # Imported late, because not every user of this module has tables.

    buffer = io.BytesIO()
    pq.write_table(table, buffer, write_page_checksum=True)
    return buffer.getvalue()


def parquet_source(path: Path) -> Path | BinaryIO:
    """Return what PyArrow should read a small Parquet file from: its local path, or its content, fetched in one request."""
    return io.BytesIO(transfers.read_bytes(path)) if is_remote(path) else path


def parquet_sources(paths: Sequence[Path]) -> Iterator[tuple[Path, Path | BinaryIO]]:
    """Yield each path with its :func:`parquet_source`, in order. Remote files are fetched concurrently."""
    remote_paths = [path for path in paths if is_remote(path)]
    if not remote_paths:
        yield from ((path, path) for path in paths)
        return
    yield from zip(paths, map_ahead(parquet_source, paths, CONNECTIONS, _PREFETCH_FILES), strict=True)


def map_blocks[T](root: Path, read: Callable[[int], T], blocks: Iterable[int]) -> list[T]:
    """Return the result of ``read`` for each block number, in order. If ``root`` is remote, use threads.

    ``root`` is used for nothing else, so the numbers may also be indices into any list of files in its storage.
    """
    if not is_remote(root):
        return list(map(read, blocks))
    return list(map_ahead(read, blocks, CONNECTIONS, _PREFETCH_FILES))


def block_numbers(folder: Path) -> list[int]:
    """Return the sorted numbers of the files ``part-NNNNN.parquet`` in ``folder``.

    This is quicker than :func:`block_tables`, because creating a remote path for each file takes longer than the listing.
    """
    return sorted(
        int(name_match[1]) for name in file_names(folder) if (name_match := _BLOCK_TABLE_PATTERN.fullmatch(name))
    )


def block_tables(folder: Path, exclude: Container[int] = ()) -> list[Path]:
    """Return the files ``part-NNNNN.parquet`` in ``folder``, sorted by number, from one listing.

    Args:
        exclude: The block numbers to leave out.
    """
    names = (
        name
        for name in file_names(folder)
        if (name_match := _BLOCK_TABLE_PATTERN.fullmatch(name)) and int(name_match[1]) not in exclude
    )

    # Sorting by length first keeps the numerical order once the numbers outgrow their zero padding.
    return [folder / name for name in sorted(names, key=lambda name: (len(name), name))]


def file_names(folder: Path) -> set[str]:
    """Return the names of a folder's entries from one listing, or an empty set if the folder does not exist.

    Files that a file manager creates, such as ``.DS_Store``, are left out.
    """
    try:
        return set(list_entries(folder) if is_remote(folder) else os.listdir(folder)) - FILE_BROWSER_FILES  # noqa: PTH208 - makes no paths
    except FileNotFoundError, NotADirectoryError:
        return set()


def file_sizes(folder: Path) -> dict[str, int]:
    """Return the size in bytes of each file directly in a folder, by name, from one listing.

    The result is empty if the folder does not exist. For a local folder, it also has an entry for each subfolder.
    """
    if not is_remote(folder):
        sizes = {}
        for path in folder.iterdir() if folder.is_dir() else ():
            with suppress(FileNotFoundError):  # Another command has just renamed its temporary file.
                sizes[path.name] = path.stat().st_size
        return sizes
    return {name: entry["size"] for name, entry in list_entries(folder).items() if entry["type"] == "file"}


def change_times(folder: Path) -> dict[str, float]:
    """Return when each entry of a folder was last written or put there, by name.

    The times are seconds since the epoch by the storage's clock, or 0 if unknown. Copying and restoring a file can
    preserve its modification time, but not this time (``st_ctime`` for local files).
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
    """Return the canonical form of a path: absolute and without symlinks if it is local, and unchanged if it is remote."""
    return path if is_remote(path) else Path(os.path.realpath(path))


def make_folder(folder: Path) -> None:
    """Create ``folder`` and its parents durably. An existing folder is left as it is. Remote folders need not be created."""
    if is_remote(folder) or folder.is_dir():
        return
    make_folder(folder.parent)
    with name_disk_fault(folder):
        folder.mkdir(exist_ok=True)
        sync_folder(folder.parent)


def move_folder(folder: Path, target: Path) -> None:
    """Durably rename a local folder whose files have all been flushed.

    Args:
        target: A missing or empty folder with the same parent.

    Raises:
        UserError: If the folder is remote, where it cannot be renamed.
    """
    if is_remote(folder):
        raise UserError(f"{target} is remote, where a folder cannot be created atomically; choose a local folder")
    folder.replace(target)
    sync_folder(target.parent)


def move_file(path: Path, target: Path) -> None:
    """Move a file that has been flushed to ``target``, replacing any file there. The target's folder must exist.

    A missing source is ignored, so two processes that move the same file both succeed.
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
    """Durably delete those of ``paths`` that exist, in any order. All paths must be in the same storage."""
    if paths and is_remote(paths[0]):
        map_blocks(paths[0], lambda index: delete_file(paths[index]), range(len(paths)))
        return
    existing_paths = [path for path in paths if os.path.lexists(path)]
    for path in existing_paths:
        path.unlink(missing_ok=True)
    for folder in {path.parent for path in existing_paths}:
        sync_folder(folder)


def files_below(folder: Path) -> list[Path]:
    """Return all files in a folder and its subfolders, or an empty list if there is no such folder."""
    if is_remote(folder):
        entries = ((folder / name, entry["type"]) for name, entry in list_entries(folder).items())
        return [file for path, kind in entries for file in ([path] if kind == "file" else files_below(path))]
    return [Path(parent) / name for parent, _, names in os.walk(folder) for name in names]


def remove_folder(folder: Path) -> None:
    """Delete a folder and its content, if it exists. For a local folder, errors are ignored."""
    if is_remote(folder):
        remove_files(files_below(folder))
    else:
        shutil.rmtree(folder, ignore_errors=True)


def is_temporary(path: Path) -> bool:
    """Return whether a file has the kind of name that :func:`write_atomic` gives to unfinished files."""
    return path.name.startswith(".") and path.name.endswith(TEMPORARY_SUFFIX)


def remove_temporaries(folder: Path) -> list[Path]:
    """Delete the temporary files that killed writers left directly in ``folder``, and return their paths.

    No process may be writing to the folder. Remote writes leave no such files. If an upload to S3 was interrupted, a
    lifecycle rule of the bucket must remove its remains.
    """
    if is_remote(folder):
        return []
    leftovers = sorted(path for path in folder.iterdir() if is_temporary(path)) if folder.is_dir() else []
    for path in leftovers:
        path.unlink(missing_ok=True)
    return leftovers


def _write_remote(path: Path, data: bytes | Callable[[BinaryIO], object]) -> None:
    """Upload bytes, or what a callback writes. A callback writes to a temporary local file first."""
    if not callable(data):
        transfers.write_bytes(path, data)
        return
    local_copy = transfers.current().scratch.file(path.suffix)
    try:
        with name_disk_fault(local_copy, local_copy), local_copy.open("xb") as stream:
            data(stream)
        transfers.upload(local_copy, path)
    finally:
        local_copy.unlink(missing_ok=True)
