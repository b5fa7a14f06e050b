"""The place of a dataset that is made from another one. It appears whole or not at all, and overwrites nothing.

On a disk, it is built beside its place and renamed. In a bucket, it is built in its place, and its record comes last. Until
then, a mark says that the next attempt may delete these files.
"""

import re
import shutil
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from dataclasses import dataclass
from pathlib import Path

from faceloom.errors import UserError
from faceloom.host._commands import quote_path
from faceloom.runtime.lease_file import lease_path
from faceloom.shards._contents.kinds import SHARDS_CARD_NAME, find_file_kind
from faceloom.shards._format.leases import lease_for_writing
from faceloom.shards._side_tables.derivatives import Derivative, register_derivative
from faceloom.shards.dataset import RECORD_NAME, DatasetRecord
from faceloom.shards.index import DamageError
from faceloom.storage._whole_files import file_names, files_below, move_folder, remove_files, write_atomic
from faceloom.storage.location import is_remote

_MARK = ".faceloom-repack"
_BELOW = re.compile(
    rf".*-\d{{5,}}\b.*\.(parquet|tar)|(layers|measures|takedowns)/.*\.json|.*/{re.escape(SHARDS_CARD_NAME)}"
)
"""The files that a repack writes into folders."""


@dataclass
class Unfinished:
    """The ``folder`` to write into. The ``record`` must be set when all else is written."""

    folder: Path
    record: DatasetRecord | None = None

    def _seal(self) -> None:
        assert self.record is not None
        self.record.save(self.folder)


def refuse_existing(out: Path) -> None:
    """Raise :class:`UserError` if ``out`` has anything but the remains of an interrupted attempt."""
    if is_remote(out):
        with _explained(out):
            names = file_names(out) - {lease_path(out).name}
            is_remains = _MARK in names and RECORD_NAME not in names and all(_list_files(out).values())
            taken = not is_remains if names else out.is_file()
    else:
        taken = out.exists() and (not out.is_dir() or any(out.iterdir()))
    if taken:
        raise UserError(f"{out} already exists; choose another folder with --out, or delete it")


@contextmanager
def create_derived_dataset(source: Path, out: Path) -> Iterator[Unfinished]:
    """At the end of the block, the new dataset becomes ``out``. If the block fails, its files are deleted."""
    try:
        with _explained(out.absolute()), _in_place(out) if is_remote(out) else _beside(out.absolute()) as new:
            yield new
            assert new.record is not None
            register_derivative(source, Derivative.from_output(source, "repack", out, new.record._id))
    except DamageError as error:
        raise UserError(f"{error}; to see what else is damaged, run: faceloom verify {quote_path(source)}") from None


@contextmanager
def _explained(out: Path) -> Iterator[None]:
    try:
        yield
    except OSError as error:
        raise UserError(f"cannot write {out}: {error.strerror}; choose another --out, or free some space") from None


@contextmanager
def _beside(out: Path) -> Iterator[Unfinished]:
    new = Unfinished(out.with_name(f".{out.name}{_MARK}"))
    if new.folder.exists():
        shutil.rmtree(new.folder)
    try:
        yield new
        new._seal()
        move_folder(new.folder, out)
    except BaseException:
        shutil.rmtree(new.folder, ignore_errors=True)
        raise


@contextmanager
def _in_place(out: Path) -> Iterator[Unfinished]:
    with lease_for_writing(out, "shards repack") as lease:
        refuse_existing(out)
        _clear(out)
        write_atomic(out / _MARK, b"An unfinished repack. The next one to this place deletes its files.\n")
        try:
            yield (new := Unfinished(out))
        except Exception:
            # The mark stays, because a cancelled task may still finish its upload.
            with suppress(UserError, OSError):
                lease.check()
                _clear(out)
            raise
        lease.check()
        new._seal()
        remove_files([out / _MARK])


def _clear(out: Path) -> None:
    remove_files([path for path, is_own in _list_files(out).items() if is_own])


def _list_files(out: Path) -> dict[Path, bool]:
    """All files but the mark and the lease, and whether a repack writes such a file."""
    files = {}
    skipped = (_MARK, lease_path(out).name)
    for path in files_below(out):
        if (name := "/".join(steps := path.parts[len(out.parts) :])) not in skipped:
            files[path] = bool(find_file_kind(steps[0]) and (len(steps) == 1 or _BELOW.fullmatch(name)))
    return files
