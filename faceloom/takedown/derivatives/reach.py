"""Decide which datasets, exports and training runs a takedown cleans, and which it leaves alone.

The entries of the folders that the user has named are followed recursively.

A copy of a dataset has the same id and entries as the dataset itself. An entry is followed only from the dataset that
the derivative was made from, unless that no longer exists. Several backups may then claim one export, which must follow
only one of them, or it could lose clips that an older backup lacks.

A repack's *held-out half* is the validation dataset that was split off when it was made.
"""

from collections.abc import Iterator, Sequence
from contextlib import ExitStack, contextmanager
from dataclasses import replace
from functools import cache
from pathlib import Path

from faceloom.errors import UserError
from faceloom.exports.record import read_record
from faceloom.lineage.discovery import (
    LocatedDerivative,
    find_derivatives,
    find_folder_kind,
    find_own_export,
    locate_derivative,
)
from faceloom.shards.dataset import RECORD_NAME, DatasetRecord
from faceloom.shards.side_tables.derivative_kinds import Content
from faceloom.shards.side_tables.derivatives import DERIVATIVES_FOLDER, Derivative, register_derivative
from faceloom.shards.side_tables.receipts import read_receipts
from faceloom.splits.earlier_sides import HELD_OUT_SUFFIX
from faceloom.storage.whole_files import file_names, remove_files, resolve
from faceloom.takedown.takedown import reserved

_AHEAD_PROBLEM = (
    "it contains clips that are unknown to {}; add the newer dataset to the command, or add this export, which "
    "removes all of those clips"
)


class TakedownReach:
    """The datasets and derivatives that a takedown reaches.

    Args:
        named: The datasets, exports and runs that the user has named. A repack includes its held-out half, and a
            build's dataset includes the export beside it.
        everywhere: Also reach the datasets, exports and runs that were made from these datasets. Evaluations,
            upstream datasets, and derivatives with a ``problem`` are still not reached.

    Raises:
        UserError: If a named dataset cannot be read, or if an export or run is named without its dataset.
    """

    def __init__(self, named: Sequence[Path], *, everywhere: bool) -> None:
        # The kind is ``export`` or ``run``, or None for any other folder, which is taken for a dataset.
        kinds = {folder: find_folder_kind(folder) for folder in named}
        self.datasets = [folder for folder in named if kinds[folder] is None]
        """The datasets to search, starting with the named ones."""
        self.derivatives: list[LocatedDerivative] = []
        """All derivatives, and their derivatives in turn, whether the takedown reaches them or not."""
        self.copied_from: dict[Path, Path] = {}
        """For each searched dataset that is a copy, the dataset whose derivatives it lists. These are left alone."""
        self._everywhere = everywhere
        self._named = list(named)
        self._named_paths = set(map(resolve, named))
        """The resolved paths of the named folders, their held-out halves, and the exports beside the searched datasets."""
        self._new_locations: list[tuple[LocatedDerivative, LocatedDerivative | None]] = []
        """Each derivative whose path must be recorded, with the derivative as it was recorded before, or None if it was
        not.
        """
        self._load_record = cache(DatasetRecord.load)  # A record lists every block, so load each only once.
        self._collect_derivatives()
        for folder, kind in kinds.items():
            if kind is not None:
                self._add_named_folder(
                    folder,
                    [
                        locate_derivative(root, self._load_record(root), Derivative.from_output(root, kind, folder))
                        for root in self.datasets
                    ],
                )

    def covers(self, derivative: LocatedDerivative) -> bool:
        """Return whether the takedown cleans ``derivative``."""
        if derivative.is_dataset:
            return not derivative.problem and resolve(derivative.path) in map(resolve, self.datasets)
        is_searched = derivative.origin in self.datasets and not derivative.entry.traits.manual_remedy
        return (
            not derivative.problem
            and is_searched
            and (self._everywhere or resolve(derivative.path) in self._named_paths)
        )

    def list_holding(self, content: Content) -> list[LocatedDerivative]:
        """Return the derivatives whose folders hold ``content``, whether the takedown reaches them or not."""
        return [derivative for derivative in self.derivatives if derivative.entry.traits.content == content]

    def rank(self, derivative: LocatedDerivative) -> tuple[int, ...]:
        """Return a sort key for choosing the dataset with which an export is synchronised, if several copies of that
        dataset have recorded it. The copy with the lowest key is chosen.

        In this order, the key prefers a dataset that has all blocks of the export, one whose checksum the export has
        recorded, and one with fewer receipts.
        """
        has_other_checksum = read_record(derivative.path).dataset != self._load_record(derivative.origin).checksum
        return derivative.is_ahead, has_other_checksum, len(read_receipts(derivative.origin))

    def record_new_locations(self) -> None:
        """Record the paths of the named derivatives that have moved or were unknown, and delete the entries of their
        old paths.
        """
        for derivative, previous in self._new_locations:
            register_derivative(derivative.origin, derivative.entry)
            if previous is not None and previous.entry.name != derivative.entry.name:
                remove_files([derivative.origin / DERIVATIVES_FOLDER / previous.entry.name])

    def _collect_derivatives(self) -> None:
        """Follow the entries of the named datasets recursively, and fill in ``derivatives`` and ``datasets``."""
        held_out_paths = [
            held_out_path
            for root in self.datasets
            for held_out_path in _find_held_out(root, self._load_record(root))
            if held_out_path not in self._named_paths
        ]
        self.datasets += held_out_paths
        self._named_paths.update(held_out_paths)

        named = [*self._named, *held_out_paths]
        pending_datasets = list(self.datasets)
        visited_paths = set()
        while pending_datasets:
            # Visit the datasets that are searched before those that are not.
            pending_datasets.remove(root := min(pending_datasets, key=lambda dataset: dataset not in self.datasets))
            if resolve(root) in visited_paths:
                continue
            visited_paths.add(resolve(root))

            # The export beside a searched dataset counts as named. An export that has blocks which its dataset lacks
            # (``is_ahead``) would lose their clips, so it is cleaned only if it is named.
            own_exports = list(find_own_export(root, self._load_record(root)))
            self._named_paths.update(resolve(derivative.path) for derivative in own_exports if root in self.datasets)
            for derivative in (*own_exports, *find_derivatives(root, self._load_record(root), named)):
                if derivative.owner:
                    if root in self.datasets:
                        self.copied_from[root] = derivative.owner
                    continue
                is_spared = derivative.is_ahead and resolve(derivative.path) not in self._named_paths
                self.derivatives.append(
                    replace(derivative, problem=_AHEAD_PROBLEM.format(root)) if is_spared else derivative
                )
                if derivative.problem:
                    continue

                # A derivative that is not at a recorded path has moved, and was found among the named folders.
                if resolve(derivative.path) not in derivative.entry.list_candidate_paths(root):
                    entry = derivative.entry
                    moved_entry = Derivative.from_output(
                        root, entry.kind, derivative.path, entry.dataset_id, entry.blocks
                    )
                    self._new_locations.append(
                        (
                            replace(
                                derivative, entry=moved_entry.model_copy(update={"through": derivative.entry.through})
                            ),
                            derivative,
                        )
                    )

                if not derivative.is_dataset:
                    continue

                # Always follow a derived dataset's entries, so that its derivatives can be reported. It is searched
                # only with ``everywhere``, and only if the dataset that it was made from is searched too.
                pending_datasets.append(derivative.path)
                if (
                    self._everywhere
                    and root in self.datasets
                    and not derivative.is_upstream
                    and not self.covers(derivative)
                ):
                    self.datasets.append(derivative.path)

    def _add_named_folder(self, folder: Path, candidates: Sequence[LocatedDerivative]) -> None:
        """Add an export or run that the user has named as a derivative of the datasets that it was made from, unless it
        is known.

        Args:
            candidates: The result of locating the folder as a derivative of each searched dataset.

        Raises:
            UserError: If it cannot be read, or was made from none of these datasets.
        """
        if not (matches := [derivative for derivative in candidates if not derivative.problem]):
            problems = (derivative.problem for derivative in candidates if not derivative.is_gone)
            raise UserError(f"{folder}: {next(problems, 'add the dataset that it was made from to the command')}")
        known_origins = {
            derivative.origin
            for derivative in self.derivatives
            if not derivative.problem and resolve(derivative.path) == resolve(folder)
        }
        if (
            matches[0].entry.traits.content == "export"
        ):  # An export follows one dataset, although a backup has the same id.
            matches = [] if known_origins.intersection(self.datasets) else [min(matches, key=self.rank)]
        for derivative in matches:
            if derivative.origin not in known_origins:
                self.derivatives.append(derivative)
                self._new_locations.append((derivative, None))


@contextmanager
def reserve_reach(named: Sequence[Path], *, everywhere: bool) -> Iterator[TakedownReach]:
    """Yield what a takedown reaches, and keep other commands away from all its datasets during the ``with`` block.

    The arguments are those of :class:`TakedownReach`. Each dataset's derivatives are listed while its lease is held. So
    a command that makes another one is either in the list, or sees the lease and stops.
    """
    with ExitStack() as leases:
        datasets = [folder for folder in named if find_folder_kind(folder) is None]
        reserved_paths: set[Path] = set()
        while True:
            leases.enter_context(reserved(datasets))
            reserved_paths.update(map(resolve, datasets))
            reach = TakedownReach(named, everywhere=everywhere)
            if not (datasets := [root for root in reach.datasets if resolve(root) not in reserved_paths]):
                break
        yield reach


def _find_held_out(root: Path, record: DatasetRecord) -> Iterator[Path]:
    """Yield the path of the held-out (validation) half that was split off when the repack ``root`` was made, if it is
    still there.
    """
    # A repack that holds out some people writes them to a sibling folder, and records the same settings in both.
    repack_settings = record.config.get("repacked_from", {})
    if repack_settings.get("hold_out_people") is not None:
        held_out_path = resolve(root).with_name(resolve(root).name + HELD_OUT_SUFFIX)
        if (
            RECORD_NAME in file_names(held_out_path)
            and DatasetRecord.load(held_out_path).config.get("repacked_from") == repack_settings
        ):
            yield held_out_path
