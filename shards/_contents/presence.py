"""Compares the files of a dataset with its inventory. Everything here raises :class:`UserError` if that is damaged."""

from collections.abc import Collection, Iterator
from fnmatch import fnmatchcase
from pathlib import Path

from faceloom.errors import UserError
from faceloom.shards._contents.kinds import DATASET_FILE_KINDS, DatasetFileKind
from faceloom.shards._decisions.decisions import DECISIONS_NAME, read_decisions
from faceloom.shards._format.inventory import (
    LostFile,
    add_to_inventory,
    has_file,
    read_inventory,
    remove_from_inventory,
)
from faceloom.shards._side_tables.people import has_person_choice, read_people
from faceloom.storage._whole_files import file_names
from faceloom.storage.location import is_remote

_REQUIRED = {kind.name: kind for kind in DATASET_FILE_KINDS if kind.required}


def find_lost_files(root: Path, *, listing: bool = True) -> Iterator[tuple[DatasetFileKind, str]]:
    """Each file that ``root`` must have and lacks. Without ``listing``, only the first file of a folder is looked for."""
    inventory = read_inventory(root)
    for kind in _REQUIRED.values():
        expected = inventory.list_files_under(kind.name)
        try:
            unseen = sorted(set(expected) - _list_files(root, kind)) if listing and expected else expected[:1]
            yield from ((kind, file) for file in unseen if not has_file(root, file))
        except OSError as error:
            raise UserError(f"cannot read {root / kind.name}: {error.strerror or error}") from None


def raise_if_files_lost(root: Path, but: Collection[str] = ()) -> None:
    """Raise :class:`LostFile` if ``root`` has lost a file, apart from the kinds ``but``.

    Listing a large remote folder takes long, so the loss of one of its files is noticed when that file is read.
    """
    for kind, file in find_lost_files(root, listing=not is_remote(root)):
        if kind.name not in but:
            raise LostFile.of(root, file, kind.command, kind.advice)


def forget_lost_files(root: Path, name: str) -> list[str]:
    """Accept the loss of the files of the kind ``name``, and return them."""
    if name not in _REQUIRED:
        raise UserError(f"--forget {name}: give one of {', '.join(_REQUIRED)}")
    lost = [file for kind, file in find_lost_files(root) if kind.name == name]
    if name == DECISIONS_NAME:
        add_to_inventory(root, decisions=0)
    remove_from_inventory(root, lost)
    return lost


def update_inventory(root: Path) -> None:
    """List every required file that ``root`` has now. A killed run or an older version may have left some unlisted."""
    files = [file for kind in _REQUIRED.values() for file in _list_files(root, kind)]
    add_to_inventory(
        root, files, chosen=has_person_choice(read_people(root, ["chosen"])), decisions=len(read_decisions(root))
    )


def _list_files(root: Path, kind: DatasetFileKind) -> set[str]:
    if kind.required == kind.name:
        return {kind.name} if has_file(root, kind.name) else set()
    files = (f"{kind.name}/{name}" for name in file_names(root / kind.name))
    return {file for file in files if fnmatchcase(file, kind.required)}
