"""Tells a build of the runs of its repacks and of their branches, so that a takedown needs no folder in between."""

from collections.abc import Sequence
from contextlib import suppress
from dataclasses import replace
from logging import getLogger
from pathlib import Path

from faceloom.managing._lineage.originals import (
    UNREADABLE,
    DatasetsByPath,
    find_linked_datasets,
    link_repack,
    read_derivatives_by_kind,
)
from faceloom.managing._lineage.uses import LINEAGE_FILE, RUN_RECORD_FILE, read_stored_uses, read_uses, write_uses
from faceloom.shards._side_tables.derivatives import Derivative, register_derivative
from faceloom.shards.dataset import DatasetRecord
from faceloom.storage._whole_files import file_names, remove_files, resolve

logger = getLogger(__name__)


def record_run(run: Path, known: Sequence[Path], *, is_new: bool) -> None:
    """Store the lineage of ``run``, and tell every dataset in it. Datasets may have moved to ``known`` places.

    Trouble only gives a warning.
    """
    try:
        if is_new and any(read_stored_uses(run)):  # of an earlier run in this folder
            remove_files([run / LINEAGE_FILE])
        _record_run(run, known, is_training=True)
    except UNREADABLE as error:
        logger.warning("cannot record the data of %s, so name it in takedowns: %s", run, error)


def adopt_derivatives(root: Path) -> None:
    """Link what was made from the dataset ``root`` by a released version, or while ``root`` could not be found."""
    for holder in (family := [resolve(root), *find_repacks(root)]):
        for repack, record in find_linked_datasets(holder, "repack").items():
            with suppress(*UNREADABLE):
                # A backup must not take the link over.
                if DatasetRecord.load(holder)._id not in {
                    each._id for each in find_linked_datasets(repack, "original").values()
                }:
                    link_repack(repack, holder)
                if holder != family[0]:
                    register_derivative(root, Derivative.from_output(root, "repack", repack, record._id))
    own = _find_runs(root)
    for run in set().union(*map(_find_runs, family)):
        with suppress(*UNREADABLE):
            if run not in own or LINEAGE_FILE not in file_names(run):
                _record_run(run, family, is_training=False)


def find_repacks(root: Path) -> list[Path]:
    """Find the repacks of the dataset ``root`` that are still there, and then theirs."""
    family = [resolve(root)]
    for holder in family:
        family.extend(path for path in find_linked_datasets(holder, "repack") if path not in family)
    return family[1:]


def _find_runs(root: Path) -> set[Path]:
    runs = set()
    for entry in read_derivatives_by_kind(root, "run"):
        with suppress(*UNREADABLE):
            runs.update(
                [place for place in entry.list_candidate_paths(root) if RUN_RECORD_FILE in file_names(place)][:1]
            )
    return runs


def _record_run(run: Path, known: Sequence[Path], *, is_training: bool) -> None:
    is_first = is_training and LINEAGE_FILE not in file_names(run)
    uses = []
    datasets: DatasetsByPath = {}
    for use in read_uses(run, known):
        found = use.locate([*known, *datasets])
        datasets |= found
        if use.parent and is_first and not found:
            logger.warning("the data of %s was not found, so name %s in takedowns from it", use.parent, run)
        # An id also fits a backup from before the run.
        states = dict.fromkeys([*use.states, *(record._id for record in found.values())])
        uses.append(replace(use, states=tuple(states), places=tuple(dict.fromkeys([*found, *use.places]))))
    for root, record in datasets.items():
        register_derivative(
            root, Derivative.from_output(root, "run", run, blocks=record.manifest.blocks), replaces=is_first
        )
    if uses:
        write_uses(run, uses)
