"""Compare the files of a dataset with its inventory.

A listed file that is missing is *lost*. The public functions raise :class:`UserError` if the inventory is damaged.

A *kind* is a top-level file or folder of a dataset, such as ``captions``. Its ``required`` is the glob pattern of the
files that the inventory lists, and its ``command`` and ``advice`` tell the user how to make a lost one again. The
inventory also holds the number of decisions that reviewers have saved, so that lost lines are noticed too.
"""

from collections.abc import Collection, Iterator
from fnmatch import fnmatchcase
from pathlib import Path

from faceloom.errors import UserError
from faceloom.shards.contents.kinds import DATASET_FILE_KINDS, DatasetFileKind
from faceloom.shards.decisions.decisions import DECISIONS_NAME, read_decisions
from faceloom.shards.format.inventory import (
    LostFile,
    add_to_inventory,
    has_file,
    read_inventory,
    remove_from_inventory,
)
from faceloom.shards.side_tables.people import has_person_choice, read_people
from faceloom.storage.urls import is_remote
from faceloom.storage.whole_files import file_names

_REQUIRED_KINDS = {kind.name: kind for kind in DATASET_FILE_KINDS if kind.required}
"""The kinds of files that the inventory lists, by name."""


def find_lost_files(root: Path, *, listing: bool = True) -> Iterator[tuple[DatasetFileKind, str]]:
    """Yield the kind and the relative path of each file that the dataset ``root`` must have, but lacks.

    Args:
        listing: Whether folders may be listed. If False, only the first expected file of each folder is looked for.
    """
    inventory = read_inventory(root)
    for kind in _REQUIRED_KINDS.values():
        expected_files = inventory.list_files_under(kind.name)
        try:
            candidates = (
                sorted(set(expected_files) - _list_files(root, kind))
                if listing and expected_files
                else expected_files[:1]
            )

            # Only a direct look at the file counts as proof that it is missing.
            yield from ((kind, file) for file in candidates if not has_file(root, file))
        except OSError as error:
            raise UserError(f"cannot read {root / kind.name}: {error.strerror or error}") from None


def raise_if_files_lost(root: Path, exclude: Collection[str] = ()) -> None:
    """Raise :class:`LostFile` if the dataset ``root`` has lost a file.

    Listing a large remote folder takes long, so only its first file is looked for. The loss of another one is noticed
    when that file is read.

    Args:
        exclude: The names of the kinds of files whose loss is ignored.
    """
    for kind, file in find_lost_files(root, listing=not is_remote(root)):
        if kind.name not in exclude:
            raise LostFile.of(root, file, kind.command, kind.advice)


def forget_lost_files(root: Path, name: str) -> list[str]:
    """Remove the lost files of the kind ``name`` from the inventory, so that their loss is accepted, and return their
    paths.

    For the reviewers' decisions, this also resets the expected number of decisions to 0, even if their file exists.

    Raises:
        UserError: If the inventory does not list files of this kind.
    """
    if name not in _REQUIRED_KINDS:
        raise UserError(f"--forget {name}: unknown name; pass one of {', '.join(_REQUIRED_KINDS)}")
    lost_files = [file for kind, file in find_lost_files(root) if kind.name == name]
    if name == DECISIONS_NAME:
        add_to_inventory(root, decisions=0)
    remove_from_inventory(root, lost_files)
    return lost_files


def update_inventory(root: Path) -> None:
    """Add every required file that the dataset has now to its inventory. A killed run may have left some out.

    This also updates the number of decisions, and whether people were chosen.
    """
    files = [file for kind in _REQUIRED_KINDS.values() for file in _list_files(root, kind)]
    add_to_inventory(
        root, files, chosen=has_person_choice(read_people(root, ["chosen"])), decisions=len(read_decisions(root))
    )


def _list_files(root: Path, kind: DatasetFileKind) -> set[str]:
    """Return the relative paths of the existing files that match the pattern ``kind.required``."""
    if kind.required == kind.name:  # The kind is a single file, and not a folder.
        return {kind.name} if has_file(root, kind.name) else set()
    files = (f"{kind.name}/{name}" for name in file_names(root / kind.name))
    return {file for file in files if fnmatchcase(file, kind.required)}
