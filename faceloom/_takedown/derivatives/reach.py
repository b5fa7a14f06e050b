"""Which datasets, exports and runs a takedown reaches, and which it leaves."""

from collections.abc import Sequence
from dataclasses import replace
from functools import cache
from pathlib import Path

from faceloom._takedown.derivatives.finding import (
    LocatedDerivative,
    find_derivatives,
    find_folder_kind,
    find_held_out,
    find_own_export,
    locate_derivative,
)
from faceloom.errors import UserError
from faceloom.exports._record import read_record
from faceloom.shards._side_tables.derivatives import DERIVATIVES_FOLDER, Derivative, register_derivative
from faceloom.shards._side_tables.receipts import KeptOut, kept_out, read_receipts
from faceloom.shards.dataset import DatasetRecord
from faceloom.storage._whole_files import remove_files, resolve

_AHEAD = "it has clips that {} does not know; name the newer dataset, or this export, which then loses them all"
_OF_ORIGINAL = "it follows {}, which has not had all takedowns of its copy {}; name that dataset, too"


class TakedownReach:
    """The ``named`` folders with their held-out halves and own exports; ``everywhere`` adds all that was made from them.

    Raises :class:`UserError` if a named dataset cannot be read, or if an export or run is named without its dataset.
    """

    def __init__(self, named: Sequence[Path], *, everywhere: bool) -> None:
        kinds = {folder: find_folder_kind(folder) for folder in named}
        self.datasets = [folder for folder in named if kinds[folder] is None]
        """The datasets to search, the named ones first."""
        self.made: list[LocatedDerivative] = []
        """All derivatives, and theirs in turn, reached or not."""
        self._everywhere = everywhere
        self._places = set(map(resolve, named))
        self._news: list[tuple[LocatedDerivative, LocatedDerivative | None]] = []
        self._load = cache(DatasetRecord.load)  # a record lists every block
        self._walk()
        for folder, kind in kinds.items():
            if kind is not None:
                self._add_named(
                    folder,
                    [
                        locate_derivative(root, self._load(root), Derivative.from_output(root, kind, folder))
                        for root in self.datasets
                    ],
                )

    def covers(self, made: LocatedDerivative) -> bool:
        """Whether the takedown cleans ``made``."""
        if made.is_dataset:
            return not made.problem and resolve(made.path) in map(resolve, self.datasets)
        is_searched = made.origin in self.datasets and made.entry.kind != "evaluation"
        return not made.problem and is_searched and (self._everywhere or resolve(made.path) in self._places)

    def spare_exports(self, digest: str) -> None:
        """Leave out the unnamed exports that would lose more to a copy than the request with this ``digest``."""
        for at, made in enumerate(self.made):
            if self.covers(made) and resolve(made.path) not in self._places and (owner := made.find_owner()):
                earlier = KeptOut.of(each for each in read_receipts(made.origin) if each.request != digest)
                if kept_out(owner).find_lacking(earlier.keys):
                    self.made[at] = replace(made, problem=_OF_ORIGINAL.format(owner, made.origin))

    def rank(self, made: LocatedDerivative) -> tuple[int, ...]:
        """Of the copies of a dataset that know an export, the one with the lowest rank is the one that it follows."""
        lags = read_record(made.path).dataset != self._load(made.origin).checksum
        return made.is_ahead, made.find_owner() is not None, lags, len(read_receipts(made.origin))

    def record_new_locations(self) -> None:
        """Record the new places of what the user has named."""
        for made, before in self._news:
            register_derivative(made.origin, made.entry)
            if before is not None and before.entry.name != made.entry.name:
                remove_files([made.origin / DERIVATIVES_FOLDER / before.entry.name])

    def _walk(self) -> None:
        halves = [
            half for root in self.datasets for half in find_held_out(root, self._load(root)) if half not in self._places
        ]
        self.datasets += halves
        self._places.update(halves)
        named = list(self.datasets)
        waiting = list(self.datasets)
        seen = set()
        while waiting:
            waiting.remove(root := min(waiting, key=lambda each: each not in self.datasets))
            if resolve(root) in seen:
                continue
            seen.add(resolve(root))
            own = list(find_own_export(root, self._load(root)))
            self._places.update(resolve(made.path) for made in own if root in self.datasets)
            for made in (*own, *find_derivatives(root, self._load(root), named)):
                is_spared = made.is_ahead and resolve(made.path) not in self._places
                self.made.append(replace(made, problem=_AHEAD.format(root)) if is_spared else made)
                if not made.is_dataset or made.problem:
                    continue
                if resolve(made.path) not in made.entry.list_candidate_paths(root):
                    moved = Derivative.from_output(root, made.entry.kind, made.path, made.entry.dataset_id)
                    self._news.append(
                        (replace(made, entry=moved.model_copy(update={"through": made.entry.through})), made)
                    )
                waiting.append(made.path)
                if self._everywhere and root in self.datasets and not made.is_upstream and not self.covers(made):
                    self.datasets.append(made.path)

    def _add_named(self, folder: Path, tried: Sequence[LocatedDerivative]) -> None:
        if not (found := [made for made in tried if not made.problem]):
            problems = (made.problem for made in tried if not made.is_gone)
            raise UserError(f"{folder}: {next(problems, 'name the dataset that it was made from, too')}")
        known = {made.origin for made in self.made if not made.problem and resolve(made.path) == resolve(folder)}
        if found[0].entry.kind == "export":  # it follows one dataset, though a backup has the same id
            found = [] if known.intersection(self.datasets) else [min(found, key=self.rank)]
        for made in found:
            if made.origin not in known:
                self.made.append(made)
                self._news.append((made, None))
