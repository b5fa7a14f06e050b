"""Find what was made from a dataset, and check that each folder still holds what the dataset has recorded.

A rebuild also has entries for what was made from its origin, with the origin's entry in ``through``. They count only
if the origin can no longer be found.

An entry stores the derivative's absolute ``path``, and unless either is remote, also its path ``relative`` to the
dataset. If it points to a complete dataset, ``dataset_id`` is that one's lasting id (``record.id``), which reveals
when another dataset has taken its place. An entry's ``name`` is that of its file.
"""

from collections.abc import Collection, Iterator, Sequence
from contextlib import suppress
from dataclasses import dataclass, replace
from pathlib import Path
from typing import assert_never

from faceloom.errors import UserError
from faceloom.host.messages.commands import format_command, quote_path
from faceloom.lineage.originals import list_original_states, list_state_ids
from faceloom.lineage.ownership import UnknownOwnerError, find_other_owner, read_source_entries
from faceloom.lineage.registration import find_repacks, list_run_sources
from faceloom.lineage.uses import RUN_RECORD_FILE, read_uses_of_dataset
from faceloom.shards.contents.new_dataset import is_unfinished_dataset
from faceloom.shards.dataset import RECORD_NAME, DatasetRecord
from faceloom.shards.format.build_folder import (
    DATASET_FOLDER,
    EXPORT_FOLDER,
    EXPORT_RECORD_NAME,
)
from faceloom.shards.format.export_origin import ExportOrigin
from faceloom.shards.side_tables.derivative_kinds import Kind
from faceloom.shards.side_tables.derivatives import (
    DERIVATIVES_FOLDER,
    Derivative,
    list_derivative_files,
    read_derivative,
    register_derivative,
)
from faceloom.storage.location import location
from faceloom.storage.whole_files import file_names, read_bytes, remove_files, resolve

_ORPHAN_PROBLEM = "its dataset no longer exists, so a takedown cannot clean it; delete it"
_UNCONFIRMED_PROBLEM = (
    "it does not record that it was made from {}; if it was, add it to the command; to stop tracking it, run: {}"
)


@dataclass(frozen=True)
class LocatedDerivative:
    """A recorded derivative of a dataset, and the result of looking for it.

    Attributes:
        origin: The dataset that has the entry.
        path: Where the derivative is today, unless there is a problem.
        problem: A message that says why a takedown cannot clean it, or an empty string.
        is_gone: Whether it was found at none of its possible paths, or the folder there does not confirm the entry.
            It is False for a URL that was not opened.
        owner: The dataset from which it was really made, if ``origin`` is only a copy of that.
    """

    origin: Path
    entry: Derivative
    path: Path
    problem: str = ""
    is_gone: bool = False
    owner: Path | None = None
    is_ahead: bool = False
    """Whether this export has blocks that its dataset lacks, as when that is an older backup. A takedown would remove
    all clips of these blocks from the export.
    """

    @property
    def is_dataset(self) -> bool:
        """Whether this is a dataset, which has samples and derivatives of its own."""
        return self.entry.traits.content == "dataset"

    @property
    def is_upstream(self) -> bool:
        """Whether this is a build that the dataset has reused, or was made from such a build. A takedown cleans
        these only if they are named.
        """
        return self.entry.traits.points_back or self.entry.through is not None


def find_derivatives(root: Path, record: DatasetRecord, named: Sequence[Path]) -> Iterator[LocatedDerivative]:
    """Locate and yield the derivatives that the dataset ``root`` has recorded.

    An entry that cannot be read is yielded with a problem. Originals are skipped, and so is what was made from an
    origin that can still be found. If the origin cannot be found, its exports and evaluations get a problem, because no
    takedown can clean them.

    Args:
        named: The folders that the user has named. A repack or rebuild that has moved may be one of them.
    """
    derivatives = []
    for file in list_derivative_files(root):
        try:
            entry = read_derivative(file)
        except (UserError, OSError) as error:  # A bad entry must not keep somebody in the dataset.
            yield LocatedDerivative(root, Derivative(kind="export", path=str(file)), file, str(error))
            continue
        if not entry.traits.is_followed:
            continue
        # A dataset that has moved is recognised among the named folders by its id. That works only if the id differs
        # from that of `root`: a rebuild with the same settings has the same id, so a backup of `root` would be
        # mistaken for it. Otherwise, try a named folder only if it is at the recorded path.
        is_distinctive = entry.dataset_id not in (None, record.id)
        extra_paths = [path for path in named if is_distinctive or str(resolve(path)) == entry.path]
        derivative = locate_derivative(root, record, entry, extra_paths)
        is_named = resolve(derivative.path) in map(resolve, named)
        is_exempt = derivative.problem or derivative.is_upstream or is_named
        derivative = derivative if is_exempt else _check_ownership(derivative, record, named)
        if not entry.traits.is_temporary:
            derivatives.append(derivative)
        elif not derivative.is_gone:
            # If the folder cannot be looked into, no takedown will notice when it is gone.
            advice = f"; {_advise_on_forgetting(root, entry)}" if derivative.problem else ""
            derivatives.append(replace(derivative, problem=entry.traits.manual_remedy + advice))

    # ``through`` is None for the dataset's own derivatives, so these are always yielded.
    located_names = {derivative.entry.name for derivative in derivatives if not derivative.problem}
    for derivative in (derivative for derivative in derivatives if derivative.entry.through not in located_names):
        is_orphan = derivative.entry.through and not (derivative.is_dataset or derivative.problem)
        yield replace(derivative, problem=_ORPHAN_PROBLEM) if is_orphan else derivative


def record_origin(root: Path, origin: Path) -> None:
    """Record in the rebuild ``root`` that it reuses ``origin``, and also what was made from ``origin``.

    The user may delete the origin alone, and a takedown should then still know of its derivatives.
    """
    record = DatasetRecord.load(origin)
    register_derivative(
        root, origin_entry := Derivative.from_output(root, "origin", origin, record.id if record.complete else None)
    )
    for derivative in (*find_own_export(origin, record), *find_derivatives(origin, record, ())):
        entry = derivative.entry
        kind, subfolder = entry.traits.inherited_as or (entry.kind, None)
        path = derivative.path / subfolder if subfolder else derivative.path
        is_usable = derivative.problem in ("", _ORPHAN_PROBLEM) and not derivative.owner
        if is_usable and resolve(path) != resolve(root) and file_names(path):
            inherited_entry = Derivative.from_output(root, kind, path, entry.dataset_id)
            register_derivative(root, inherited_entry.model_copy(update={"through": origin_entry.name}))


def locate_derivative(
    root: Path, record: DatasetRecord, entry: Derivative, extra_paths: Sequence[Path] = ()
) -> LocatedDerivative:
    """Look for a derivative at the paths in its entry, and then at ``extra_paths``.

    If it cannot be found or read, the result has a ``problem``, and no error is raised.

    Args:
        root: The dataset that has the entry.
        record: That dataset's record.
    """
    path = root / DERIVATIVES_FOLDER / entry.name
    try:
        for path in (*entry.list_candidate_paths(root), *extra_paths):
            with suppress(FileNotFoundError, NotADirectoryError):
                if _is_derivative_at(path, entry, root, record):
                    is_ahead = (
                        entry.traits.content == "export"
                        and not entry.through
                        and bool(ExportOrigin.load(path).find_stale_blocks(record))
                    )
                    return LocatedDerivative(root, entry, path, is_ahead=is_ahead)
        path = location(entry.path)
    except (UserError, OSError, ValueError) as error:
        return LocatedDerivative(root, entry, path, f"it cannot be read: {getattr(error, 'strerror', None) or error}")
    # The candidates omit a recorded URL that is not safe to open for this dataset, so nothing is known about it.
    if path not in entry.list_candidate_paths(root):
        problem = (
            "its URL was not opened, because it may have been recorded for another dataset; if it is yours, add it to "
            f"the command; {_advise_on_forgetting(root, entry)}"
        )
        return LocatedDerivative(root, entry, path, problem)
    command = format_command("verify", root, "--forget", DERIVATIVES_FOLDER)
    remedy = f"if it has moved, add its new path to the command; to stop tracking it, run: {command}"
    problem = f"it is no longer there, or is on another machine; {remedy}"
    return LocatedDerivative(root, entry, path, problem, is_gone=True)


def _advise_on_forgetting(root: Path, entry: Derivative) -> str:
    """Say how to forget a derivative that may still exist, and that ``verify --forget`` therefore keeps."""
    return f"to stop tracking it, delete {quote_path(root / DERIVATIVES_FOLDER / entry.name)}"


def _check_ownership(
    derivative: LocatedDerivative, record: DatasetRecord, named: Sequence[Path] = ()
) -> LocatedDerivative:
    """Return a located derivative with its ``owner``, or with a ``problem`` if it does not confirm its entry or may
    belong to another dataset.

    Anybody can write an entry, so it is never enough to make a takedown change another dataset.

    Args:
        record: The record of the dataset that has the entry.
        named: The folders that the user has named.
    """
    root = derivative.origin
    path = derivative.path
    if derivative.is_dataset:
        # A state is a shortened checksum that the dataset has or once had. The derived dataset confirms the entry if
        # its configuration names such a state as its original, or if one of its own entries points back here.
        states = list_state_ids(record)
        is_confirmed = not states.isdisjoint(list_original_states(DatasetRecord.load(path).config)) or any(
            source.dataset_id in states or resolve(root) in source.list_candidate_paths(path)
            for source in read_source_entries(path)
        )
        if not is_confirmed:
            problem = _UNCONFIRMED_PROBLEM.format(root, format_command("verify", root, "--forget", DERIVATIVES_FOLDER))
            return replace(derivative, problem=problem, is_gone=True)
    sources = list_run_sources(path) if derivative.entry.traits.content == "run" else ()
    try:
        return replace(derivative, owner=find_other_owner(root, record, derivative.entry, path, sources, named))
    except UnknownOwnerError as error:
        advice = _advise_on_forgetting(root, derivative.entry)
        return replace(derivative, problem=f"{error}; to clean it anyway, add it to the command; {advice}")


def find_own_export(root: Path, record: DatasetRecord) -> Iterator[LocatedDerivative]:
    """Yield the export that a build has written beside the dataset ``root``, if there is one. It needs no entry.

    If the export in that folder does not match the dataset, it is yielded with a ``problem``.
    """
    export = root.parent / EXPORT_FOLDER
    if root.name == DATASET_FOLDER and find_folder_kind(export) == "export":
        derivative = locate_derivative(root, record, Derivative.from_output(root, "export", export))
        problem = (
            "it was made from another dataset, or from a state that this dataset has since lost; add that dataset to "
            "the command, or delete this export"
        )
        yield LocatedDerivative(root, derivative.entry, export, problem) if derivative.is_gone else derivative


def find_folder_kind(folder: Path) -> Kind | None:
    """Return ``export`` or ``run`` if ``folder`` is one of these. Return None for a dataset, and for anything else."""
    with suppress(OSError):  # Whoever opens the folder later reports the error.
        if RECORD_NAME not in (names := file_names(folder)):
            return "export" if EXPORT_RECORD_NAME in names else "run" if RUN_RECORD_FILE in names else None
    return None


def prune_derivative_entries(root: Path) -> list[str]:
    """Delete the entries of a dataset that are damaged, or whose derivative is no longer there.

    The dataset's repacks lose their entries for the same missing derivatives, and keep all others.

    Returns:
        The recorded path of each derivative that ``root`` has forgotten, or the entry's own path if it was damaged.
    """
    pruned_paths = _prune_entries(root)
    for repack in find_repacks(root):  # They have recorded the same runs.
        with suppress(UserError, OSError):
            _prune_entries(repack, pruned_paths)
    return pruned_paths


def _prune_entries(root: Path, only_paths: Collection[str] | None = None) -> list[str]:
    """Delete one dataset's entries that are damaged, or whose derivative is gone.

    Args:
        only_paths: If passed, only the entries for these recorded paths are deleted.

    Returns:
        The recorded paths of all such entries, deleted or not. A damaged entry is represented by its own path.
    """
    path_by_stale_file = {}
    record = DatasetRecord.load(root)
    for file in list_derivative_files(root):
        try:
            entry = read_derivative(file)
        except UserError:
            path_by_stale_file[file] = str(file)
            continue
        derivative = locate_derivative(root, record, entry)
        if entry.traits.is_derived_dataset and not (derivative.problem or derivative.is_upstream):
            derivative = _check_ownership(derivative, record)
        if derivative.is_gone:
            path_by_stale_file[file] = entry.path
    remove_files([file for file, path in path_by_stale_file.items() if only_paths is None or path in only_paths])
    return list(dict.fromkeys(path_by_stale_file.values()))


def _is_derivative_at(path: Path, entry: Derivative, root: Path, record: DatasetRecord) -> bool:
    """Return whether the folder ``path`` holds the derivative that ``entry`` of the dataset ``root`` describes.

    Errors from reading the folder, including ``FileNotFoundError``, are passed on.
    """
    if resolve(path) == resolve(root):  # A rebuild has taken the place of its origin.
        return False

    match entry.traits.content:
        case "dataset":
            read_bytes(path / RECORD_NAME)  # Its error tells a missing dataset from one that cannot be read.
            return entry.dataset_id in (None, DatasetRecord.load(path).id)
        case "export":
            # An export with ``through`` was made from the origin, so it cannot be checked against this dataset's record.
            return ExportOrigin.load(path).is_from_dataset(record) or entry.through is not None
        case "run":
            return bool(read_uses_of_dataset(path, root, record))
        case "sample files":
            return bool(file_names(path))
        case "unfinished dataset":
            return is_unfinished_dataset(path)
        case content:
            assert_never(content)
