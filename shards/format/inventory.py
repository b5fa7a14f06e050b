"""Maintain ``inventory.json``, the list of the additional files that a dataset must have, and open those files.

These are files beside the tars and the ledger, such as captions, people and the decisions of reviewers. Without the
inventory, a dataset that has lost its decisions would look like one that was never reviewed. ``dataset.json`` cannot
list these files, because layers and training runs depend on its checksum. A file is listed after it is written, so a
killed process never makes one look lost.
"""

import io
import os
import re
from collections.abc import Iterable, Iterator
from contextlib import ExitStack, contextmanager, suppress
from dataclasses import dataclass, replace
from functools import cached_property, lru_cache, partial
from itertools import groupby
from pathlib import Path
from typing import Annotated, BinaryIO

import pyarrow as pa
import pyarrow.parquet as pq
from pydantic import Field, StringConstraints

from faceloom.errors import UserError
from faceloom.host import locks
from faceloom.host.messages.commands import quote_path
from faceloom.shards.dataset import RECORD_NAME, block_name
from faceloom.shards.format.migrations import infer_inventory
from faceloom.shards.format.record import SealedRecord
from faceloom.storage.column_ranges import fetch_columns
from faceloom.storage.read_cache import cacheable_read, read_cache
from faceloom.storage.urls import is_remote
from faceloom.storage.whole_files import read_bytes, read_range

INVENTORY_NAME = "inventory.json"
_MIN_THREADED_ROWS = 100_000
"""A table with fewer rows is decoded in less time than Arrow's threads take to start."""
_BLOCK_FILE_PATTERN = re.compile(r"(\w+)/part-(\d+)\.parquet")
"""Matches the file of one block in a folder, such as ``captions/part-00042.parquet``."""
_BLOCK_RANGE_PATTERN = re.compile(r"(\w+)/part-\{(\d{1,7})\.\.(\d{1,7})\}\.parquet")
"""Matches the abbreviation for consecutive blocks, such as ``captions/part-{00000..00042}.parquet``."""


class LostFile(UserError):
    """A file that the dataset must have is missing."""

    @classmethod
    def of(cls, root: Path, file: str, repair: str = "", advice: str = "", fault: str = "is missing") -> "LostFile":
        """Create the error for ``file`` of the dataset ``root``, with advice on how to recover.

        Args:
            repair: The subcommand that makes the file again, such as ``people``. Without one, the message says how to
                accept the loss.
            advice: Text that is inserted directly before the suggested command.
            fault: What is wrong with the file.
        """
        dataset = quote_path(root)

        # A repacked dataset lacks the data from which the repair commands start.
        if b'"repacked_from"' in (_read_if_exists(root, RECORD_NAME) or b""):
            repair = ""
            advice = "repack the original again, or "
        command = f"run: faceloom {repair} {dataset}"
        if not repair:
            command = f"to accept the loss, run: faceloom verify {dataset} --forget {file.partition('/')[0]}"
        return cls(f"{root / file} {fault}; restore it from a backup, or {advice}{command}")


@dataclass(frozen=True)
class Inventory:
    """The additional files that a dataset must have, and a few facts about them.

    Attributes:
        files: Their paths, relative to the dataset.
        chosen: Whether ``--person`` has chosen among the dataset's people, or None if that is unknown.
    """

    files: frozenset[str] = frozenset()
    chosen: bool | None = None
    decisions: int = 0
    """The number of review decisions that were saved."""
    untraced: int | None = None
    """The first block that has yet to be searched for footage that reviewers have decided on, or None. Added videos may
    repeat such footage, and the decisions are then carried over to them. A build sets this before the dataset grows and
    clears it after the search, so that the next build does the search if this one is killed.
    """

    def list_files_under(self, name: str) -> list[str]:
        """Return the sorted paths of the listed files in the top-level folder ``name``, or ``[name]`` if it is a listed
        top-level file.
        """
        return list(self._files_by_top_name.get(name, ()))

    @cached_property
    def _files_by_top_name(self) -> dict[str, list[str]]:
        """The sorted files, grouped by the first component of their path. It is cached, because some callers ask once
        per block.
        """
        groups: dict[str, list[str]] = {}
        for file in sorted(self.files):
            groups.setdefault(file.partition("/")[0], []).append(file)
        return groups


class _InventoryRecord(SealedRecord):
    """The stored form of an :class:`Inventory`, in which runs of consecutive blocks are abbreviated.

    The last two fields are not written while they have their defaults, so that a file without them keeps its checksum.
    """

    files: tuple[Annotated[str, StringConstraints(pattern=r"^\w[\w.]*(/[^./][^/]*)?$")], ...]
    chosen: bool | None
    decisions: int = Field(0, exclude_if=lambda count: not count)
    untraced: int | None = Field(None, exclude_if=lambda block: block is None)


def read_inventory(root: Path) -> Inventory:
    """Read the inventory of the dataset ``root``, or infer it if the dataset has none.

    Raises:
        UserError: If the inventory is damaged or cannot be read.
    """
    data = _read_if_exists(root, INVENTORY_NAME)
    if data is None:
        return Inventory(*infer_inventory(root, partial(_read_if_exists, root)))
    return _parse_inventory(data, root / INVENTORY_NAME)


def add_to_inventory(
    root: Path, files: Iterable[str] = (), *, chosen: bool | None = None, decisions: int | None = None
) -> None:
    """Add ``files``, which must already be written, to the inventory of ``root``.

    Nothing is stored if the inventory would list no file.

    Args:
        chosen: The new value of :attr:`Inventory.chosen`, or None to keep it.
        decisions: The new value of :attr:`Inventory.decisions`, or None to keep it.

    Raises:
        UserError: If the inventory cannot be read or written.
    """
    with _lock_dataset_folder(root):
        old_inventory = read_inventory(root)
        chosen = old_inventory.chosen if chosen is None else chosen
        decisions = old_inventory.decisions if decisions is None else decisions
        new_inventory = Inventory(old_inventory.files.union(files), chosen, decisions, old_inventory.untraced)
        if new_inventory.files and (new_inventory != old_inventory or not has_file(root, INVENTORY_NAME)):
            write_inventory(root, new_inventory)


def remove_from_inventory(root: Path, files: Iterable[str]) -> None:
    """Remove ``files`` from the inventory of ``root``. Raise :class:`UserError` if it cannot be read or written."""
    with _lock_dataset_folder(root):
        old_inventory = read_inventory(root)
        if (remaining_files := old_inventory.files.difference(files)) != old_inventory.files:
            write_inventory(root, replace(old_inventory, files=remaining_files))


def set_first_untraced_block(root: Path, block: int | None) -> None:
    """Store ``block`` as :attr:`Inventory.untraced`. Raise :class:`UserError` if the inventory cannot be read or written."""
    with _lock_dataset_folder(root):
        write_inventory(root, replace(read_inventory(root), untraced=block))


def write_inventory(root: Path, inventory: Inventory) -> None:
    """Replace ``inventory.json`` atomically. Raise :class:`UserError` if it cannot be written."""
    files = tuple(sorted(_abbreviate_blocks(inventory.files)))
    _InventoryRecord(
        files=files, chosen=inventory.chosen, decisions=inventory.decisions, untraced=inventory.untraced
    ).write(root / INVENTORY_NAME)


@contextmanager
def _lock_dataset_folder(root: Path) -> Iterator[None]:
    """Lock a local dataset folder while its inventory is read and rewritten.

    The writers hold different leases, so those do not keep them apart. Where a folder cannot be locked, a race may lose
    an entry, which the next build adds again.
    """
    with ExitStack() as stack:
        if not is_remote(root):
            with suppress(OSError):
                stack.callback(os.close, descriptor := os.open(root, os.O_RDONLY))
                locks.lock(descriptor)
                stack.callback(locks.unlock, descriptor)  # A child that is forked meanwhile would keep the lock.
        yield


def open_dataset_file(
    root: Path, file: str, repair: str = "", advice: str = "", columns: list[str] | None = None
) -> Path | BinaryIO | None:
    """Return a path or stream from which ``file`` can be read, or None if it does not exist and is not in the inventory.

    Args:
        repair: The subcommand that makes the file again, for the message of :meth:`LostFile.of`.
        advice: Further text for that message.
        columns: The only Parquet columns that the caller will read, so that less of a remote file is fetched.

    Raises:
        LostFile: If the file is missing although the inventory lists it.
    """
    source = open_if_exists(root, file, columns)
    if source is None and file in read_inventory(root).files:
        # Another command may have written and listed it just now.
        source = open_if_exists(root, file, columns)
        if source is None:
            raise LostFile.of(root, file, repair, advice)
    return source


def read_dataset_file(root: Path, file: str, advice: str = "") -> bytes | None:
    """Return the bytes of ``file``, or None if it does not exist and is not in the inventory.

    Raises:
        LostFile: If the file is missing although the inventory lists it. The message includes ``advice``.
    """
    return _read_source(open_dataset_file(root, file, advice=advice))


def read_dataset_table(
    root: Path, file: str, *, remedy: str, repair: str = "", advice: str = "", columns: list[str] | None = None
) -> pa.Table | None:
    """Read and check the Parquet ``file``, or return None if it does not exist and is not in the inventory.

    Args:
        remedy: What the user should do if the file cannot be read.
        repair: The subcommand that makes a lost file again, for the message of :meth:`LostFile.of`.
        advice: Further text for that message.
        columns: The columns to read, or None for all.

    Raises:
        LostFile: If the file is missing although the inventory lists it.
        UserError: If it is damaged or cannot be read.
    """
    try:
        if (source := open_dataset_file(root, file, repair, advice, columns)) is None:
            return None
        with pq.ParquetFile(source, page_checksum_verification=True) as parquet:
            table = parquet.read(columns, use_threads=parquet.metadata.num_rows >= _MIN_THREADED_ROWS)
        if missing_columns := set(columns or ()) - set(table.column_names):
            raise pa.ArrowInvalid(f"it has no column {min(missing_columns)}")
        return table
    except (pa.ArrowException, OSError) as error:
        raise UserError(f"{root / file} cannot be read ({error}); {remedy}") from None


def open_if_exists(root: Path, file: str, columns: list[str] | None = None) -> Path | BinaryIO | None:
    """Return the path of a local ``file`` or a stream of a remote one, or None if it does not exist. No folder is listed.

    Args:
        columns: The only Parquet columns that the caller will read, so that less of a remote file is fetched.

    Raises:
        OSError: If the storage cannot be read.
    """
    if not is_remote(root):
        return root / file if has_file(root, file) else None

    # Within a `cache_reads` block, `read_cache` is set, and functions marked `cacheable_read` remember their results.
    # Fetch the whole file then, so that one request serves all its readers.
    if columns is None or read_cache.get() is not None:
        return None if (data := _fetch_if_exists(root, file)) is None else io.BytesIO(data)
    try:
        return fetch_columns(root / file, columns)
    except (FileNotFoundError, PermissionError) as error:
        _confirm_absence(root, error)
        return None


@cacheable_read
def _fetch_if_exists(root: Path, file: str) -> bytes | None:
    """Return the bytes of a remote file, or None if it does not exist."""
    try:
        return read_bytes(root / file)
    except (FileNotFoundError, PermissionError) as error:
        _confirm_absence(root, error)
        return None


@cacheable_read
def has_file(root: Path, file: str) -> bool:
    """Return whether the dataset ``root`` has ``file``, without listing a folder. Raise ``OSError`` if that is unknown."""
    try:
        read_range(root / file, 0, 1) if is_remote(root) else (root / file).stat()
    except (FileNotFoundError, NotADirectoryError, PermissionError) as error:
        _confirm_absence(root, error)
        return False
    except OSError:
        if not is_remote(root):
            raise
        return open_if_exists(root, file) is not None  # An empty file has no first byte to read.
    return True


def _confirm_absence(root: Path, error: OSError) -> None:
    """Raise ``OSError`` if ``error`` is a real lack of permission, and return if it only means that a file is missing.

    S3 reports a missing file as forbidden if the user may not list the bucket. Bad credentials forbid every file, so
    reading ``dataset.json`` tells the two cases apart.
    """
    if isinstance(error, PermissionError):
        if not is_remote(root):
            raise error
        read_range(root / RECORD_NAME, 0, 1)


def _read_if_exists(root: Path, file: str) -> bytes | None:
    """Return the bytes of ``file``, or None if it does not exist. Raise :class:`UserError` if it cannot be read."""
    try:
        return _read_source(open_if_exists(root, file))
    except OSError as error:
        raise UserError(f"cannot read {root / file}: {error.strerror or error}") from None


def _read_source(source: Path | BinaryIO | None) -> bytes | None:
    """Return all bytes of a path or stream, or None if ``source`` is None."""
    return None if source is None else source.read_bytes() if isinstance(source, Path) else source.read()


@lru_cache(maxsize=2)
def _parse_inventory(data: bytes, path: Path) -> Inventory:
    """Parse the bytes of ``inventory.json``, and expand its ranges of blocks. Raise :class:`UserError` if it is damaged."""
    record = _InventoryRecord.from_bytes(
        data, path, "restore it from a backup, or delete it; the next `build` writes it again"
    )
    files = set[str]()
    for entry in record.files:
        if match := _BLOCK_RANGE_PATTERN.fullmatch(entry):
            files.update(f"{match[1]}/{block_name(block)}.parquet" for block in range(int(match[2]), int(match[3]) + 1))
        else:
            files.add(entry)
    return Inventory(frozenset(files), record.chosen, record.decisions, record.untraced)


def _abbreviate_blocks(files: frozenset[str]) -> Iterator[str]:
    """Yield the paths in ``files``, with each run of consecutive blocks in a folder written as one range in braces."""
    yield from (file for file in files if not _BLOCK_FILE_PATTERN.fullmatch(file))
    blocks = sorted((match[1], int(match[2])) for file in files if (match := _BLOCK_FILE_PATTERN.fullmatch(file)))

    # Within a run of consecutive blocks, the block number minus the position in the list is constant.
    for (folder, _), run in groupby(enumerate(blocks), lambda item: (item[1][0], item[1][1] - item[0])):
        numbers = [block for _, (_, block) in run]
        yield f"{folder}/part-{{{numbers[0]:05d}..{numbers[-1]:05d}}}.parquet"
