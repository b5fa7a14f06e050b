"""Create the folder of a dataset that is made from another one, so that it appears whole or not at all and overwrites
nothing.

Such a dataset is called a repack here, whichever command makes it. On a disk, it is built in a hidden folder beside its
destination, and then renamed. In a bucket, it is built in place, and its record ``dataset.json`` is written last. Until
then, a marker file says that the next attempt may delete these files. In both cases, a lease keeps a second
command away from the same destination.
"""

import re
import shutil
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from dataclasses import dataclass
from pathlib import Path
from typing import NoReturn

from faceloom.errors import UserError
from faceloom.host.messages.commands import quote_path
from faceloom.runtime.jobs.lease import Lease
from faceloom.runtime.jobs.lease_file import Holder, lease_path
from faceloom.shards.contents.kinds import SHARDS_CARD_NAME, find_file_kind
from faceloom.shards.dataset import RECORD_NAME, DatasetRecord
from faceloom.shards.format.leases import lease_for_writing, refuse_during_takedown
from faceloom.shards.index import DamageError
from faceloom.shards.side_tables.derivatives import DERIVATIVES_FOLDER, Derivative, register_derivative
from faceloom.storage.urls import is_remote
from faceloom.storage.whole_files import file_names, files_below, make_folder, move_folder, remove_files, write_atomic

_COMMAND = "shards repack"
_MARKER_NAME = ".faceloom-repack"
"""The name of the marker file in a bucket, and the suffix of the hidden folder on a disk."""
_NESTED_FILE_PATTERN = re.compile(
    rf".*-\d{{5,}}\b.*\.(parquet|tar)|(layers|measures|takedowns)/.*\.json|.*/{re.escape(SHARDS_CARD_NAME)}"
)
"""Matches the relative paths of the files that a repack writes into subfolders."""


@dataclass
class UnfinishedDataset:
    """A new dataset that is being written.

    Attributes:
        folder: The folder to write into.
        record: The new dataset's record, which the caller must set once everything else is written.
    """

    folder: Path
    record: DatasetRecord | None = None

    def save_record(self) -> None:
        """Write ``dataset.json``, which completes the dataset."""
        assert self.record is not None
        self.record.save(self.folder)


def refuse_existing(out: Path) -> None:
    """Raise :class:`UserError` if ``out`` is a file, or holds anything but the remains of an interrupted attempt in a
    bucket.
    """
    if is_remote(out):
        with _explain_write_errors(out):
            names = file_names(out) - {lease_path(out).name}
            # An interrupted attempt has the marker, no record, and only files of the kinds that a repack writes. The
            # lock file is ignored, because this process may already hold it.
            is_interrupted_attempt = (
                _MARKER_NAME in names and RECORD_NAME not in names and all(_list_files(out).values())
            )
            is_taken = not is_interrupted_attempt if names else out.is_file()
    else:
        is_taken = out.exists() and (not out.is_dir() or any(out.iterdir()))
    if is_taken:
        raise UserError(f"{out} already exists; choose another folder with --out, or delete it")


def is_unfinished_dataset(folder: Path) -> bool:
    """Return whether a folder that was provided for a new dataset belongs to an attempt that has not finished."""
    if not is_remote(folder):
        return folder.is_dir()
    names = file_names(folder)
    return _MARKER_NAME in names and RECORD_NAME not in names and len(names) > 1


@contextmanager
def create_derived_dataset(source: Path, record: DatasetRecord, out: Path) -> Iterator[UnfinishedDataset]:
    """Provide a folder for a new dataset, which becomes ``out`` at the end of the ``with`` block.

    The remains of an interrupted attempt are deleted first. The block must write the files and set
    :attr:`UnfinishedDataset.record`. If it fails, its files are deleted, unless it was writing to a bucket and was
    interrupted or lost its lock. The dataset ``source`` has an entry for the folder from the start, and one with the new
    dataset's lasting id in the end, so that a takedown finds it at any time.

    Args:
        record: The record of ``source``, as the caller has read it.

    Raises:
        UserError: If another command is writing to ``out``, if a takedown from ``source`` overlaps with this call, if
            the dataset cannot be written, or if the block meets damage in ``source``.
    """
    build = _build_in_place if is_remote(out) else _build_beside
    try:
        with _explain_write_errors(out.absolute()), build(source, out.absolute()) as new_dataset:
            refuse_during_takedown(source, record)
            try:
                yield new_dataset
            except DamageError, UserError, OSError:
                refuse_during_takedown(source, record)  # The files that a takedown has replaced look damaged.
                raise
            assert new_dataset.record is not None
            entry = Derivative.from_output(source, "repack", out, new_dataset.record.id)
            register_derivative(source, entry)
            try:
                refuse_during_takedown(source, record)
            except UserError:
                _remove_entry(source, entry)
                raise
    except DamageError as error:
        raise UserError(f"{error}; to see what else is damaged, run: faceloom verify {quote_path(source)}") from None


@contextmanager
def _explain_write_errors(out: Path) -> Iterator[None]:
    """Turn an ``OSError`` within the ``with`` block into a :class:`UserError` which says that ``out`` cannot be written."""
    try:
        yield
    except OSError as error:
        raise UserError(f"cannot write {out}: {error.strerror}; choose another --out, or free some space") from None


class _LeaseBeside(Lease):
    """The lease on a local folder that does not exist yet. Its file is beside the folder, so it outlasts the rename."""

    def __init__(self, out: Path) -> None:
        super().__init__(out.with_name(f".{out.name}.faceloom-lock"), _COMMAND)
        self._out = out

    def raise_in_use(self, holder: Holder | None) -> NoReturn:
        raise UserError(
            f"{self._out} is being written by {holder or 'another process'}; let it finish, or choose another --out"
        )


@contextmanager
def _build_beside(source: Path, out: Path) -> Iterator[UnfinishedDataset]:
    """Provide a hidden folder beside the local path ``out``. Rename it to ``out`` on success, and delete it on failure.

    A hidden folder that an earlier attempt left is deleted first. The dataset ``source`` has an entry for the folder
    while it exists, so that a takedown finds what a killed command has left.
    """
    new_dataset = UnfinishedDataset(out.with_name(f".{out.name}{_MARKER_NAME}"))
    make_folder(out.parent)
    with _LeaseBeside(out) as lease:
        entry = Derivative.from_output(source, "unfinished", new_dataset.folder)
        is_registered = False
        try:
            refuse_existing(out)  # Another command may have finished it since the caller looked.
            if new_dataset.folder.exists():
                shutil.rmtree(new_dataset.folder)
            make_folder(new_dataset.folder)
            is_registered = register_derivative(source, entry)
            yield new_dataset
            lease.check()
            new_dataset.save_record()
            move_folder(new_dataset.folder, out)
        except BaseException:
            lease.check()  # If the lock was lost, the folder and its entry are another process's.
            shutil.rmtree(new_dataset.folder, ignore_errors=True)
            raise
        finally:
            if is_registered and not new_dataset.folder.exists():
                _remove_entry(source, entry)


@contextmanager
def _build_in_place(source: Path, out: Path) -> Iterator[UnfinishedDataset]:
    """Provide the remote folder ``out`` itself, locked and marked as unfinished until its record is written.

    The files of an interrupted attempt are deleted first, and other content raises :class:`UserError`. If the ``with``
    block raises an ``Exception``, its files are deleted where possible. The dataset ``source`` has an entry for the
    folder until it is finished, so that a takedown finds what an interrupted attempt has left.
    """
    with lease_for_writing(out, _COMMAND) as lease:
        refuse_existing(out)
        _remove_repack_files(out)
        write_atomic(out / _MARKER_NAME, b"An unfinished repack. The next one to this place deletes its files.\n")
        entry = Derivative.from_output(source, "unfinished", out)
        is_registered = register_derivative(source, entry)
        try:
            yield (new_dataset := UnfinishedDataset(out))
        except Exception:
            # `check` raises if the lock was lost, so that another process's files are not deleted. The marker stays,
            # because a cancelled task may still finish its upload.
            with suppress(UserError, OSError):
                lease.check()
                _remove_repack_files(out)
            raise
        lease.check()
        new_dataset.save_record()
        remove_files([out / _MARKER_NAME])
        if is_registered:
            _remove_entry(source, entry)


def _remove_entry(source: Path, entry: Derivative) -> None:
    """Delete the entry that the dataset ``source`` has for a folder, if possible."""
    with suppress(OSError, UserError):  # A takedown ignores that of an unfinished folder once the folder is gone.
        remove_files([source / DERIVATIVES_FOLDER / entry.name])


def _remove_repack_files(out: Path) -> None:
    """Delete the files below ``out`` that a repack writes, but not the marker or the lock file."""
    remove_files([path for path, is_repack_file in _list_files(out).items() if is_repack_file])


def _list_files(out: Path) -> dict[Path, bool]:
    """Map each file below ``out``, except for the marker and the lock file, to whether a repack writes such a file."""
    files = {}
    skipped_names = (_MARKER_NAME, lease_path(out).name)
    for path in files_below(out):
        if (name := "/".join(components := path.parts[len(out.parts) :])) not in skipped_names:
            files[path] = bool(
                find_file_kind(components[0]) and (len(components) == 1 or _NESTED_FILE_PATTERN.fullmatch(name))
            )
    return files
