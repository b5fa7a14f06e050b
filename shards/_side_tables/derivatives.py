"""``derivatives/``: where the exports, repacks, second cuts and training runs of a dataset are, so that takedowns find them.

A second cut also records the builds that it reuses, as its origins, and a repack records its originals.
Each has its own file, so that no lease is needed.
"""

import hashlib
import os
from contextlib import suppress
from fnmatch import fnmatchcase
from logging import getLogger
from pathlib import Path
from typing import Literal

from pydantic import Field

from faceloom.errors import UserError
from faceloom.host._commands import quote_path
from faceloom.shards._format.record import SealedRecord
from faceloom.storage._whole_files import file_names, make_folder, read_bytes, resolve, write_atomic
from faceloom.storage.location import is_remote, location

logger = getLogger("faceloom.shards._format.derivatives")

DRIVEN_BY_SEPARATOR = ".driven-by."
"""Joins two clip ids in the name of a validation video. A takedown of either clip deletes it."""
DERIVATIVES_FOLDER = "derivatives"
Kind = Literal["export", "repack", "second cut", "run", "evaluation", "origin", "original"]


class Derivative(SealedRecord):
    """Something that was made from the dataset, at the absolute ``path`` or URL."""

    kind: Kind
    path: str
    relative: str | None = None
    """The way from the dataset, which holds when both move together."""
    dataset_id: str | None = None
    """The lasting id of a dataset, once it is complete. Another dataset may take its place."""
    blocks: int | None = None
    """How many blocks the dataset had when a run began."""
    owner: str | None = Field(None, exclude_if=lambda owner: owner is None)
    """For an export: the way from it to its dataset, which tells that from its copies."""
    through: str | None = Field(None, exclude_if=lambda through: through is None)
    """The entry of the origin that this was made from. It counts only when that origin is gone."""

    @classmethod
    def from_output(
        cls, root: Path, kind: Kind, out: Path, dataset_id: str | None = None, blocks: int | None = None
    ) -> "Derivative":
        """Describe ``out``, which was made from the dataset ``root``."""
        relative = None if is_remote(root) or is_remote(out) else os.path.relpath(resolve(out), resolve(root))
        back = str(resolve(root)) if relative is None else os.path.relpath(resolve(root), resolve(out))
        owner = back if kind == "export" else None
        return cls(
            kind=kind, path=str(resolve(out)), relative=relative, dataset_id=dataset_id, blocks=blocks, owner=owner
        )

    @property
    def name(self) -> str:
        """Its file in the folder."""
        place = os.fsencode(
            f"{self.kind} {self.relative or self.path} {self.dataset_id if self.kind == 'repack' else ''}{self.through or ''}"
        )
        return f"{hashlib.sha256(place).hexdigest()[:16]}.json"

    def list_candidate_paths(self, root: Path) -> list[Path]:
        """Where it may be today, the likeliest place first."""
        near = [] if self.relative is None or is_remote(root) else [resolve(resolve(root) / self.relative)]
        return [*dict.fromkeys([*near, location(self.path)])]


def register_derivative(root: Path, derivative: Derivative, *, replaces: bool = True) -> None:
    """Tell the dataset ``root`` of ``derivative``. Whoever may only read the dataset gets a warning."""
    file = root / DERIVATIVES_FOLDER / derivative.name
    try:
        with suppress(FileNotFoundError, PermissionError):
            if read_bytes(file) == derivative.to_bytes() or not replaces:
                return
        if not is_remote(root) and not file.parent.is_dir():
            make_folder(file.parent)
            with suppress(OSError):  # whoever may write to the dataset may register
                file.parent.chmod(root.stat().st_mode)
        write_atomic(file, derivative.to_bytes())
    except (OSError, UserError, NotImplementedError, ValueError) as error:
        if derivative.kind == "original":  # a run says so if it misses the build
            return
        reason = getattr(error, "strerror", None) or error
        logger.warning(
            "%s cannot record %s (%s), so a takedown finds it only if you name it", root, derivative.path, reason
        )


def list_derivative_files(root: Path) -> list[Path]:
    """One for each derivative."""
    folder = root / DERIVATIVES_FOLDER
    return [folder / name for name in sorted(file_names(folder)) if fnmatchcase(name, "[!.]*.json")]


def read_derivative(file: Path) -> Derivative:
    """Raises :class:`UserError` if the file is damaged, and ``OSError`` if it cannot be read."""
    remedy = (
        f"restore it from a backup, or run: "
        f"faceloom verify {quote_path(file.parent.parent)} --forget {DERIVATIVES_FOLDER}"
    )
    return Derivative.from_bytes(read_bytes(file), file, remedy)


def read_derivatives(root: Path) -> list[Derivative]:
    """All that the dataset ``root`` knows of. Raises like :func:`read_derivative`."""
    return [read_derivative(file) for file in list_derivative_files(root)]
