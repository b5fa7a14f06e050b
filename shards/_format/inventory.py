"""``inventory.json``: the files beside the ledger that a dataset must have.

Without it, a dataset that has lost its decisions would look like one that was never reviewed. ``dataset.json`` cannot list
these files, because layers and training runs depend on its checksum. A file is listed after it is written, so a kill never
makes one look lost.
"""

import io
import json
import os
import re
from collections.abc import Iterable, Iterator
from contextlib import ExitStack, contextmanager, suppress
from dataclasses import dataclass, replace
from functools import cached_property, lru_cache
from itertools import groupby
from pathlib import Path
from typing import Annotated, BinaryIO

from pydantic import Field, StringConstraints

from faceloom.errors import UserError
from faceloom.host import _locks
from faceloom.host._commands import quote_path
from faceloom.shards._format.record import SealedRecord
from faceloom.shards.dataset import RECORD_NAME, DatasetRecord, part_name
from faceloom.storage._column_ranges import fetch_columns
from faceloom.storage._reading_once import _read_cache, cacheable_read
from faceloom.storage._whole_files import read_bytes, read_range
from faceloom.storage.location import is_remote

INVENTORY_NAME = "inventory.json"
_PART = re.compile(r"(\w+)/part-(\d+)\.parquet")
_RANGE = re.compile(r"(\w+)/part-\{(\d{1,7})\.\.(\d{1,7})\}\.parquet")


class LostFile(UserError):
    """A file that the dataset must have is missing."""

    @classmethod
    def of(cls, root: Path, file: str, repair: str = "", advice: str = "", fault: str = "is missing") -> "LostFile":
        """``repair`` is the command that makes ``file`` again, such as ``people``. ``advice`` is said before it."""
        dataset = quote_path(root)
        if b'"repacked_from"' in (_read(root, RECORD_NAME) or b""):  # it lacks what the repairs start from
            repair = ""
            advice = "repack the original again, or "
        command = f"run: faceloom {repair} {dataset}"
        if not repair:
            command = f"to accept the loss, run: faceloom verify {dataset} --forget {file.partition('/')[0]}"
        return cls(f"{root / file} {fault}; restore it from a backup, or {advice}{command}")


@dataclass(frozen=True)
class Inventory:
    """``files`` are relative to the dataset. ``chosen`` says whether ``--person`` has chosen anybody; None if unknown."""

    files: frozenset[str] = frozenset()
    chosen: bool | None = None
    decisions: int = 0
    """How many were saved."""
    untraced: int | None = None
    """The first block of new footage into which the decisions are still to be traced."""

    def list_files_under(self, name: str) -> list[str]:
        """The file ``name``, or the files in that folder, in order."""
        return list(self._by_name.get(name, ()))

    @cached_property
    def _by_name(self) -> dict[str, list[str]]:
        """Some callers ask for the receipts once for each part."""
        found: dict[str, list[str]] = {}
        for file in sorted(self.files):
            found.setdefault(file.partition("/")[0], []).append(file)
        return found


class _Record(SealedRecord):
    files: tuple[Annotated[str, StringConstraints(pattern=r"^\w[\w.]*(/[^./][^/]*)?$")], ...]
    chosen: bool | None
    decisions: int = Field(0, exclude_if=lambda count: not count)
    untraced: int | None = Field(None, exclude_if=lambda block: block is None)


def read_inventory(root: Path) -> Inventory:
    """What the dataset ``root`` must have. Raises :class:`UserError` if that cannot be read."""
    data = _read(root, INVENTORY_NAME)
    return _infer(root) if data is None else _parse(data, root / INVENTORY_NAME)


def add_to_inventory(
    root: Path, files: Iterable[str] = (), *, chosen: bool | None = None, decisions: int | None = None
) -> None:
    """Add ``files``, which are written, to the inventory of ``root``, and set what else is given. Raises ``UserError``."""
    with _locking(root):
        before = read_inventory(root)
        chosen, decisions = (
            before.chosen if chosen is None else chosen,
            before.decisions if decisions is None else decisions,
        )
        now = Inventory(before.files.union(files), chosen, decisions, before.untraced)
        if now.files and (now != before or not has_file(root, INVENTORY_NAME)):
            write_inventory(root, now)


def remove_from_inventory(root: Path, files: Iterable[str]) -> None:
    """Take ``files`` out of the inventory of ``root``. Raises :class:`UserError`."""
    with _locking(root):
        before = read_inventory(root)
        if (left := before.files.difference(files)) != before.files:
            write_inventory(root, replace(before, files=left))


def set_first_untraced_block(root: Path, block: int | None) -> None:
    """Set :attr:`Inventory.untraced`. Raises :class:`UserError`."""
    with _locking(root):
        write_inventory(root, replace(read_inventory(root), untraced=block))


def write_inventory(root: Path, inventory: Inventory) -> None:
    """Replace the file, whole or not at all. Raises :class:`UserError`."""
    files = tuple(sorted(_abbreviate(inventory.files)))
    _Record(files=files, chosen=inventory.chosen, decisions=inventory.decisions, untraced=inventory.untraced).write(
        root / INVENTORY_NAME
    )


@contextmanager
def _locking(root: Path) -> Iterator[None]:
    """The writers hold different leases. Where a folder cannot be locked, the next build lists what a race has left out."""
    with ExitStack() as held:
        if not is_remote(root):
            with suppress(OSError):
                held.callback(os.close, descriptor := os.open(root, os.O_RDONLY))
                _locks.lock(descriptor)
                held.callback(_locks.unlock, descriptor)  # a child that is forked meanwhile would keep it
        yield


def open_dataset_file(
    root: Path, file: str, repair: str = "", advice: str = "", columns: list[str] | None = None
) -> Path | BinaryIO | None:
    """Like :func:`open_if_exists`, but raises :class:`LostFile` if the dataset must have ``file``."""
    source = open_if_exists(root, file, columns)
    if source is None and file in read_inventory(root).files:
        # Another command may have written and listed it just now.
        source = open_if_exists(root, file, columns)
        if source is None:
            raise LostFile.of(root, file, repair, advice)
    return source


def read_dataset_file(root: Path, file: str, advice: str = "") -> bytes | None:
    """The content of :func:`open_dataset_file`."""
    return _content(open_dataset_file(root, file, advice=advice))


def open_if_exists(root: Path, file: str, columns: list[str] | None = None) -> Path | BinaryIO | None:
    """The :func:`parquet_source` of ``file`` or of its ``columns``, if it exists. Lists no folder. Raises ``OSError``."""
    if not is_remote(root):
        return root / file if has_file(root, file) else None
    if columns is None or _read_cache.get() is not None:  # readers that share the file need one request in all
        return None if (data := _fetch(root, file)) is None else io.BytesIO(data)
    try:
        return fetch_columns(root / file, columns)
    except (FileNotFoundError, PermissionError) as error:
        _confirm_absence(root, error)
        return None


@cacheable_read
def _fetch(root: Path, file: str) -> bytes | None:
    try:
        return read_bytes(root / file)
    except (FileNotFoundError, PermissionError) as error:
        _confirm_absence(root, error)
        return None


@cacheable_read
def has_file(root: Path, file: str) -> bool:
    """Whether the dataset ``root`` has ``file``. Lists no folder. Raises ``OSError``."""
    try:
        read_range(root / file, 0, 1) if is_remote(root) else (root / file).stat()
    except (FileNotFoundError, NotADirectoryError, PermissionError) as error:
        _confirm_absence(root, error)
        return False
    except OSError:
        if not is_remote(root):
            raise
        return open_if_exists(root, file) is not None  # an empty file has no first byte
    return True


def _confirm_absence(root: Path, error: OSError) -> None:
    """S3 calls a missing file forbidden if the user may not list the bucket. Bad credentials forbid every file."""
    if isinstance(error, PermissionError):
        if not is_remote(root):
            raise error
        read_range(root / RECORD_NAME, 0, 1)


def _read(root: Path, file: str) -> bytes | None:
    try:
        return _content(open_if_exists(root, file))
    except OSError as error:
        raise UserError(f"cannot read {root / file}: {error.strerror or error}") from None


def _content(source: Path | BinaryIO | None) -> bytes | None:
    return None if source is None else source.read_bytes() if isinstance(source, Path) else source.read()


@lru_cache(maxsize=2)
def _parse(data: bytes, path: Path) -> Inventory:
    record = _Record.from_bytes(data, path, "restore it from a backup, or delete it; the next `build` writes it again")
    files = set[str]()
    for entry in record.files:
        if run := _RANGE.fullmatch(entry):
            files.update(f"{run[1]}/{part_name(part)}.parquet" for part in range(int(run[2]), int(run[3]) + 1))
        else:
            files.add(entry)
    return Inventory(frozenset(files), record.chosen, record.decisions, record.untraced)


def _abbreviate(files: frozenset[str]) -> Iterator[str]:
    """``files``, with each run of parts as a range in braces."""
    yield from (file for file in files if not _PART.fullmatch(file))
    parts = sorted((found[1], int(found[2])) for file in files if (found := _PART.fullmatch(file)))
    for (folder, _), run in groupby(enumerate(parts), lambda each: (each[1][0], each[1][1] - each[0])):
        numbers = [part for _, (_, part) in run]
        yield f"{folder}/part-{{{numbers[0]:05d}..{numbers[-1]:05d}}}.parquet"


def _infer(root: Path) -> Inventory:
    """Builds of version 0.1.0 have no inventory. One that has described its samples has the files of its settings."""
    try:
        if not json.loads(_read(root, "prompts.json") or b"{}").get("described"):
            return Inventory()
        record = DatasetRecord.from_bytes(_read(root, RECORD_NAME) or b"", root / RECORD_NAME, "")
    except (ValueError, AttributeError, UserError):  # the readers of these files report the damage
        return Inventory()
    filled = [file.part for file in record.shards if file.samples]
    # Parts that were added later may be waiting for their captions.
    files = {f"captions/{part_name(part)}.parquet" for part in (filled[:1] if record.continues else filled)}
    people = record.config.get("people", {})
    files |= {"prompts.json", "people.parquet"} if people.get("find") else {"prompts.json"}
    if record.config.get("copies", {}).get("keep") == "best":
        files.add("copies.parquet")
    return Inventory(frozenset(files), True if people.get("photos") else None)
