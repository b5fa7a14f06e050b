"""Finds what was made from a dataset, and checks that it is still what the dataset has recorded."""

from collections.abc import Collection, Iterator, Sequence
from contextlib import suppress
from dataclasses import dataclass, replace
from pathlib import Path

from faceloom._takedown.derivatives.runs import find_run_samples
from faceloom.errors import UserError
from faceloom.exports._record import RECORD, read_record
from faceloom.host._commands import format_command
from faceloom.managing._lineage.recording import find_repacks
from faceloom.managing._lineage.uses import RUN_RECORD_FILE
from faceloom.managing._splitting.earlier import HELD_OUT_SUFFIX
from faceloom.shards._format.build_folder import (
    DATASET_FOLDER,
    EXPORT_FOLDER,
)
from faceloom.shards._side_tables.derivatives import (
    DERIVATIVES_FOLDER,
    Derivative,
    Kind,
    list_derivative_files,
    read_derivative,
    register_derivative,
)
from faceloom.shards.dataset import RECORD_NAME, DatasetRecord
from faceloom.storage._whole_files import file_names, read_bytes, remove_files, resolve
from faceloom.storage.location import location

_ORPHAN = "its dataset is gone, so no takedown can clean it; delete it"


@dataclass(frozen=True)
class LocatedDerivative:
    """The ``entry`` of the dataset ``origin``, which is at ``path`` today unless there is a ``problem``."""

    origin: Path
    entry: Derivative
    path: Path
    problem: str = ""
    is_gone: bool = False
    is_ahead: bool = False
    """Whether this export has blocks that ``origin``, an older backup, lacks. A takedown would remove all their clips."""

    @property
    def is_dataset(self) -> bool:
        """Whether it has a ledger and derivatives of its own."""
        return self.entry.kind in ("repack", "second cut", "origin")

    @property
    def is_upstream(self) -> bool:
        """Whether it is a build that the dataset has reused, or was made from one. ``--everywhere`` leaves these alone."""
        return self.entry.kind == "origin" or self.entry.through is not None

    def find_owner(self) -> Path | None:
        """The dataset that this export follows, if ``origin`` is only a copy of that."""
        if (way := self.entry.owner) is None:
            return None
        with suppress(UserError, OSError):
            owner = resolve(location(way) if self.entry.relative is None else resolve(self.path) / way)
            if owner != resolve(self.origin) and read_record(self.path)._is_from_dataset(DatasetRecord.load(owner)):
                return owner
        return None


def find_derivatives(root: Path, record: DatasetRecord, named: Sequence[Path]) -> Iterator[LocatedDerivative]:
    """What the dataset ``root`` has recorded. A repack or second cut that has moved may be one of the ``named`` datasets."""
    found = []
    for file in list_derivative_files(root):
        try:
            entry = read_derivative(file)
        except (UserError, OSError) as error:  # which must not keep somebody in the dataset
            yield LocatedDerivative(root, Derivative(kind="export", path=str(file)), file, str(error))
            continue
        if entry.kind == "original":  # what is taken down from a repack need not go from its build
            continue
        # A second cut with the same settings has the id of ``root``, and so of its backups.
        found.append(locate_derivative(root, record, entry, () if entry.dataset_id in (None, record._id) else named))
    there = {made.entry.name for made in found if not made.problem}
    for made in (each for each in found if each.entry.through not in there):
        is_orphan = made.entry.through and not (made.is_dataset or made.problem)
        yield replace(made, problem=_ORPHAN) if is_orphan else made


def record_origin(root: Path, origin: Path) -> None:
    """Tell the second cut ``root`` of ``origin``, and of what was made from that. The user may delete ``origin`` alone."""
    record = DatasetRecord.load(origin)
    register_derivative(
        root, own := Derivative.from_output(root, "origin", origin, record._id if record.complete else None)
    )
    for made in (*find_own_export(origin, record), *find_derivatives(origin, record, ())):
        entry = made.entry
        # A run keeps its checkpoints in any case.
        kind = entry.kind
        place = made.path
        if kind == "run":
            kind = "evaluation"
            place = place / "validation"
        if made.problem in ("", _ORPHAN) and resolve(place) != resolve(root) and file_names(place):
            other = Derivative.from_output(root, kind, place, entry.dataset_id)
            register_derivative(root, other.model_copy(update={"through": own.name, "owner": None}))


def locate_derivative(
    root: Path, record: DatasetRecord, entry: Derivative, others: Sequence[Path] = ()
) -> LocatedDerivative:
    """Look for ``entry`` in its places, and then in ``others``."""
    place = root / DERIVATIVES_FOLDER / entry.name
    try:
        for place in (*entry.list_candidate_paths(root), *others):
            with suppress(FileNotFoundError, NotADirectoryError):
                if _is_at(place, entry, root, record):
                    is_ahead = (
                        entry.kind == "export"
                        and not entry.through
                        and bool(read_record(place)._find_stale_parts(record))
                    )
                    return LocatedDerivative(root, entry, place, is_ahead=is_ahead)
    except (UserError, OSError, ValueError) as error:
        return LocatedDerivative(root, entry, place, f"it cannot be read: {getattr(error, 'strerror', None) or error}")
    command = format_command("verify", root, "--forget", DERIVATIVES_FOLDER)
    remedy = f"name it if it has moved; to give it up, run: {command}"
    return LocatedDerivative(
        root,
        entry,
        entry.list_candidate_paths(root)[-1],
        f"it is no longer there, or on another machine; {remedy}",
        is_gone=True,
    )


def find_own_export(root: Path, record: DatasetRecord) -> Iterator[LocatedDerivative]:
    """The export beside the dataset of a build, which needs no entry."""
    export = root.parent / EXPORT_FOLDER
    if root.name == DATASET_FOLDER and find_folder_kind(export) == "export":
        made = locate_derivative(root, record, Derivative.from_output(root, "export", export))
        problem = (
            "it was made from another dataset, or from a state that this one has lost; name that dataset, or delete it"
        )
        yield LocatedDerivative(root, made.entry, export, problem) if made.is_gone else made


def find_held_out(root: Path, record: DatasetRecord) -> Iterator[Path]:
    """The held-out half of the repack ``root``."""
    origin = record.config.get("repacked_from", {})
    if origin.get("hold_out_people") is not None:
        half = resolve(root).with_name(resolve(root).name + HELD_OUT_SUFFIX)
        if RECORD_NAME in file_names(half) and DatasetRecord.load(half).config.get("repacked_from") == origin:
            yield half


def find_folder_kind(folder: Path) -> Kind | None:
    """Whether ``folder`` is an export or a run; None for a dataset, and for anything else."""
    with suppress(OSError):  # whoever opens it says what is wrong
        if RECORD_NAME not in (names := file_names(folder)):
            return "export" if RECORD in names else "run" if RUN_RECORD_FILE in names else None
    return None


def prune_derivative_entries(root: Path) -> list[str]:
    """Delete the entries that are damaged, or whose derivative is no longer there. Returns what they were of."""
    gone = _forget_own(root)
    for repack in find_repacks(root):  # they have recorded the same runs
        with suppress(UserError, OSError):
            _forget_own(repack, gone)
    return gone


def _forget_own(root: Path, among: Collection[str] | None = None) -> list[str]:
    gone = {}
    record = DatasetRecord.load(root)
    for file in list_derivative_files(root):
        try:
            entry = read_derivative(file)
        except UserError:
            gone[file] = str(file)
            continue
        if locate_derivative(root, record, entry).is_gone:
            gone[file] = entry.path
    remove_files([file for file, path in gone.items() if among is None or path in among])
    return list(dict.fromkeys(gone.values()))


def _is_at(place: Path, entry: Derivative, root: Path, record: DatasetRecord) -> bool:
    if resolve(place) == resolve(root):  # a second cut has taken the place of its origin
        return False
    if entry.kind == "export":
        return read_record(place)._is_from_dataset(record) or entry.through is not None
    if entry.kind == "evaluation":
        return bool(file_names(place))
    if entry.kind == "run":
        return find_run_samples(place, root, record) is not None
    read_bytes(place / RECORD_NAME)  # tells a missing dataset from one that cannot be read
    return entry.dataset_id in (None, DatasetRecord.load(place)._id)
