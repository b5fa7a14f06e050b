"""Where an export lies: on this machine, or on remote storage."""

from collections.abc import Iterator
from contextlib import contextmanager
from fnmatch import fnmatchcase
from itertools import count
from pathlib import Path
from typing import BinaryIO

from faceloom.config import Section
from faceloom.exports._relocate import sign
from faceloom.storage._whole_files import file_names, read_bytes, write_atomic
from faceloom.storage.location import is_remote
from faceloom.storage.transfers import StorageConfig, current, download


class ExportSettings(Section):
    """What ``export-clips --set`` may change."""

    storage: StorageConfig = StorageConfig()


def read_bytes_if_exists(path: Path) -> bytes | None:
    """None if there is no such file. A remote path's ``is_file`` would take a failed request for that."""
    try:
        return read_bytes(path)
    except (FileNotFoundError, NotADirectoryError, IsADirectoryError):
        return None


@contextmanager
def open_file(path: Path) -> Iterator[BinaryIO]:
    """For reading a file that may be too large for the memory. A remote one goes through the scratch folder."""
    local = current().scratch.file() if is_remote(path) else path
    try:
        if local is not path:
            download(path, local)
        with local.open("rb") as file:
            yield file
    finally:
        if local is not path:
            local.unlink(missing_ok=True)


def find_files(folder: Path, pattern: str) -> list[Path]:
    """The files directly in ``folder`` whose names match, in order."""
    return [folder / name for name in sorted(file_names(folder)) if fnmatchcase(name, pattern)]


def get_trainer_path(out: Path) -> Path:
    """The export's path in configurations. No trainer reads a URL, so a remote export must be brought to this place."""
    return Path("export") if is_remote(out) else out.absolute()


def back_up_edited_file(out: Path, file: Path) -> Path:
    """Copy an edited ``file`` to the top of the export, unless a killed run has done so. Returns the copy."""
    data = read_bytes(file)
    names = (out / f"{file.name}.edited-{number}" for number in count(1))
    write_atomic(copy := next(name for name in names if read_bytes_if_exists(name) in (None, data)), data)
    return copy


def write_unless_edited(path: Path, text: str, comment: str = "# {}") -> None:
    """Write a file, unless the user has made or edited it. Its first line is a ``comment`` with the checksum that tells."""
    found = read_bytes_if_exists(path)
    wanted = sign(text.encode(), comment)
    if found is None or wanted != found == sign(found.partition(b"\n")[2], comment):
        write_atomic(path, wanted)
