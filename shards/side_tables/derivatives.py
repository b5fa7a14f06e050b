"""Record in ``derivatives/`` where everything that was made from a dataset lies, so that a takedown can find it.

A takedown also removes its footage or person from these *derivatives*, such as exports and training runs. Some entries
point back instead, to the datasets that this one was made from. ``derivative_kinds.py`` declares the kinds of entry.

Each entry has a file of its own, so writers need no lock.
"""

import hashlib
import os
from contextlib import suppress
from fnmatch import fnmatchcase
from logging import getLogger
from pathlib import Path
from urllib.parse import urlsplit

from pydantic import Field

from faceloom.errors import UserError
from faceloom.host.messages.commands import quote_path
from faceloom.shards.format.record import SealedRecord
from faceloom.shards.side_tables.derivative_kinds import DERIVATIVE_KINDS, DerivativeKind, Kind
from faceloom.storage.location import location
from faceloom.storage.urls import is_remote, is_url
from faceloom.storage.whole_files import file_names, make_folder, read_bytes, resolve, write_atomic

logger = getLogger(__name__)

DRIVEN_BY_SEPARATOR = ".driven-by."
"""Joins two sample ids in the name of a validation video. A takedown of either sample deletes it."""
DERIVATIVES_FOLDER = "derivatives"


class Derivative(SealedRecord):
    """An entry that points to something that was made from the dataset, or to a dataset that it was made from.

    Attributes:
        path: The absolute path or URL of the derivative.
    """

    kind: Kind
    path: str
    relative: str | None = None
    """The path relative to the dataset, which stays valid when both move together. It is None if either is remote."""
    dataset_id: str | None = None
    """If the entry points to a complete dataset, its lasting id. This reveals when another dataset has taken its place."""
    blocks: int | None = None
    """For a training run, the number of blocks that the dataset had when the run began."""
    owner: str | None = Field(None, exclude_if=lambda owner: owner is None)
    """The path back to the dataset that wrote this entry, which distinguishes that dataset from copies of it. It is
    absolute if either is remote. Any entry may lack it.
    """
    through: str | None = Field(None, exclude_if=lambda through: through is None)
    """If the derivative was made not from this dataset but from one of its origins, the file name of that origin's
    entry. A rebuild copies its origin's entries, so that a takedown still finds these derivatives after the user has
    deleted the origin. Such an entry counts only when the origin is gone.
    """

    @classmethod
    def from_output(
        cls, root: Path, kind: Kind, out: Path, dataset_id: str | None = None, blocks: int | None = None
    ) -> "Derivative":
        """Create the entry with which the dataset ``root`` points to the folder ``out``."""
        relative = None if is_remote(root) or is_remote(out) else os.path.relpath(resolve(out), resolve(root))
        owner: str | None = str(resolve(root)) if relative is None else os.path.relpath(resolve(root), resolve(out))
        if DERIVATIVE_KINDS[kind].points_back and relative is not None:
            owner = None  # It is not needed, and would make equal repacks in different folders differ.
        return cls(
            kind=kind, path=str(resolve(out)), relative=relative, dataset_id=dataset_id, blocks=blocks, owner=owner
        )

    @property
    def traits(self) -> DerivativeKind:
        """The row of :data:`DERIVATIVE_KINDS` for the entry's kind."""
        return DERIVATIVE_KINDS[self.kind]

    @property
    def name(self) -> str:
        """The name of the entry's file in ``derivatives/``."""
        # An entry with the same identity replaces the old one.
        dataset_id = self.dataset_id if self.traits.is_named_by_id else ""
        identity = os.fsencode(f"{self.kind} {self.relative or self.path} {dataset_id}{self.through or ''}")
        return f"{hashlib.sha256(identity).hexdigest()[:16]}.json"

    def list_candidate_paths(self, root: Path) -> list[Path]:
        """Return the paths at which the derivative may be now: first the one relative to ``root``, if any, then the
        absolute one.

        The entries of somebody else's dataset must not make this machine contact a server. So a URL is returned only if
        it is in the dataset's own bucket, or if the entry was written while the dataset was where it is now.
        """
        relative_paths = [] if self.relative is None or is_remote(root) else [resolve(resolve(root) / self.relative)]
        if (self.owner or "").rstrip("/") != str(resolve(root)).rstrip("/") and not is_near(self.path, root):
            return relative_paths
        return [*dict.fromkeys([*relative_paths, location(self.path)])]

    def locate_owner(self, path: Path) -> str | None:
        """Return the folder or URL of the dataset that wrote this entry, or None if that was not recorded.

        Args:
            path: Where the derivative is today.
        """
        if self.owner is None or self.relative is None:
            return self.owner
        return str(resolve(resolve(path) / self.owner))


def is_near(path: str, root: Path) -> bool:
    """Return whether ``path`` is on this machine, or in the same bucket or on the same server as ``root``."""
    return not is_url(path) or (is_remote(root) and urlsplit(path)[:2] == urlsplit(str(root))[:2])


def register_derivative(root: Path, derivative: Derivative, *, replaces: bool = True) -> bool:
    """Store an entry in the dataset ``root``. If that fails, as in a read-only dataset, log a warning instead of raising.

    The warning is omitted unless the kind has ``warns_if_unrecorded``.

    Args:
        replaces: Whether to overwrite an existing entry with the same file name.

    Returns:
        Whether the dataset has the entry now.
    """
    file = root / DERIVATIVES_FOLDER / derivative.name
    try:
        # Keep an existing entry if it is equal, or must not be replaced.
        with suppress(FileNotFoundError, PermissionError):
            if read_bytes(file) == derivative.to_bytes() or not replaces:
                return True
        if not is_remote(root) and not file.parent.is_dir():
            make_folder(file.parent)
            with suppress(OSError):  # Everybody who may write to the dataset should be able to add entries.
                file.parent.chmod(root.stat().st_mode)
        write_atomic(file, derivative.to_bytes())
    except (OSError, UserError, NotImplementedError, ValueError) as error:
        if not derivative.traits.warns_if_unrecorded:
            return False
        reason = getattr(error, "strerror", None) or error
        logger.warning(
            "%s cannot record %s (%s), so a takedown will find it only if you pass its path",
            root,
            derivative.path,
            reason,
        )
        return False
    return True


def list_derivative_files(root: Path) -> list[Path]:
    """Return the sorted paths of the entries in ``derivatives/``, one for each derivative."""
    folder = root / DERIVATIVES_FOLDER
    return [folder / name for name in sorted(file_names(folder)) if fnmatchcase(name, "[!.]*.json")]


def read_derivative(file: Path) -> Derivative:
    """Read one entry. Raise :class:`UserError` if its file is damaged, and ``OSError`` if it cannot be read."""
    remedy = (
        f"restore it from a backup, or run: "
        f"faceloom verify {quote_path(file.parent.parent)} --forget {DERIVATIVES_FOLDER}"
    )
    return Derivative.from_bytes(read_bytes(file), file, remedy)


def read_derivatives(root: Path) -> list[Derivative]:
    """Read all entries of the dataset ``root``. Raise :class:`UserError` for a damaged one, and ``OSError`` for an
    unreadable one.
    """
    return [read_derivative(file) for file in list_derivative_files(root)]
