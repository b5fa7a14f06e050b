"""File helpers for an export, which may be on this machine or on remote storage."""

from collections.abc import Iterator
from contextlib import contextmanager
from fnmatch import fnmatchcase
from itertools import count
from pathlib import Path
from typing import BinaryIO

from faceloom.config import Section
from faceloom.exports.relocate_script import sign
from faceloom.storage.transfers import StorageConfig, current, download
from faceloom.storage.urls import is_remote
from faceloom.storage.whole_files import file_names, read_bytes, write_atomic


class ExportSettings(Section):
    """What ``export-clips --set`` may change."""

    storage: StorageConfig = StorageConfig()


def read_bytes_if_exists(path: Path) -> bytes | None:
    """Return the contents of a file, or None if there is no such file.

    This is safer than calling ``is_file`` first, which for a remote path mistakes a failed request for a missing file.
    """
    try:
        return read_bytes(path)
    except FileNotFoundError, NotADirectoryError, IsADirectoryError:
        return None


@contextmanager
def open_file(path: Path) -> Iterator[BinaryIO]:
    """Open a file that may be too large for memory, for binary reading. A remote file is downloaded to the scratch
    folder.
    """
    local_path = current().scratch.file() if is_remote(path) else path
    try:
        if local_path is not path:
            download(path, local_path)
        with local_path.open("rb") as file:
            yield file
    finally:
        if local_path is not path:
            local_path.unlink(missing_ok=True)


def find_files(folder: Path, pattern: str) -> list[Path]:
    """Return the sorted paths of the files directly in ``folder`` whose names match the glob ``pattern``."""
    return [folder / name for name in sorted(file_names(folder)) if fnmatchcase(name, pattern)]


def get_trainer_path(out: Path) -> Path:
    """Return the path by which trainer configurations refer to the export.

    This is its absolute path, or ``export`` if it is remote. No trainer reads a URL, so the user must bring a remote
    export to that place.
    """
    return Path("export") if is_remote(out) else out.absolute()


def back_up_edited_file(out: Path, file: Path) -> Path:
    """Copy a file that the user has edited to ``NAME.edited-N`` at the top of the export, and return the backup's path.

    A backup with the same contents, such as one left by a killed run, is reused.
    """
    data = read_bytes(file)
    backup_paths = (out / f"{file.name}.edited-{number}" for number in count(1))
    write_atomic(backup := next(path for path in backup_paths if read_bytes_if_exists(path) in (None, data)), data)
    return backup


def write_unless_edited(path: Path, text: str, comment: str = "# {}") -> None:
    """Write a text file, unless the user has created or edited it.

    The file's first line holds a checksum of the rest, by which edits are detected.

    Args:
        comment: The format string that makes a comment of that first line.
    """
    existing_bytes = read_bytes_if_exists(path)
    new_bytes = sign(text.encode(), comment)

    # Replace an existing file only if it differs, and its first line still matches the rest.
    if existing_bytes is None or new_bytes != existing_bytes == sign(existing_bytes.partition(b"\n")[2], comment):
        write_atomic(path, new_bytes)
