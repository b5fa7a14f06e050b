"""Register training runs with every dataset that they derive from, so that a takedown can find them.

A run may train on a repack, or start from another run's checkpoint. It is registered directly with the original build
as well, so that it is still found after a folder in between has been deleted.

A use's ``states`` identify the dataset and its originals, ``folders`` says where they may be, and ``parent`` is the
earlier run that used them, if any.
"""

from collections.abc import Sequence
from contextlib import suppress
from dataclasses import replace
from logging import getLogger
from pathlib import Path

from faceloom.lineage.originals import (
    UNREADABLE,
    DatasetsByPath,
    find_datasets,
    find_linked_datasets,
    link_repack,
    list_original_states,
    list_state_ids,
    read_derivatives_by_kind,
)
from faceloom.lineage.ownership import find_other_owner
from faceloom.lineage.uses import LINEAGE_FILE, RUN_RECORD_FILE, read_stored_uses, read_uses, write_uses
from faceloom.shards.dataset import DatasetRecord
from faceloom.shards.format.leases import refuse_during_takedown
from faceloom.shards.side_tables.derivatives import Derivative, register_derivative
from faceloom.storage.whole_files import file_names, remove_files, resolve

logger = getLogger(__name__)


def record_run(run: Path, search_paths: Sequence[Path], *, is_new: bool) -> None:
    """Write the lineage file of a training run, and register the run with every dataset in it.

    If a file cannot be read or written, this only logs a warning.

    Args:
        run: The run's folder.
        search_paths: Further folders in which its datasets may be, in case they have moved.
        is_new: Whether the run starts afresh. A lineage file that is already in the folder is then discarded.

    Raises:
        UserError: If the run is new and a takedown is at work on one of its datasets, so that it may not see the run.
    """
    try:
        if is_new and any(read_stored_uses(run)):  # The file belongs to an earlier run in this folder.
            remove_files([run / LINEAGE_FILE])
        datasets = _record_run(run, search_paths, is_training=True)
    except UNREADABLE as error:
        logger.warning(
            "cannot record which data the run %s uses, so pass the run to any later takedown yourself: %s", run, error
        )
        return
    for root in datasets if is_new else ():
        refuse_during_takedown(root)


def adopt_derivatives(root: Path) -> None:
    """Add the missing links between the dataset ``root``, its repacks and the training runs on any of them.

    Links may be missing, for example for what was made while ``root`` could not be found.
    """
    # Link each repack back to the dataset that lists it, and register the repacks of repacks with ``root`` too.
    for dataset in (family := [resolve(root), *find_repacks(root)]):
        for repack, record in _find_own_repacks(dataset).items():
            with suppress(*UNREADABLE):
                # If the repack is already linked to a dataset with this id, keep that link. `dataset` may be a backup
                # of that one, and must not become the repack's original.
                if DatasetRecord.load(dataset).id not in {
                    original.id for original in find_linked_datasets(repack, "original").values()
                }:
                    link_repack(repack, dataset)
                if dataset != family[0]:
                    register_derivative(root, Derivative.from_output(root, "repack", repack, record.id))

    # Record each run that only a repack knows of, or that has no lineage file.
    registered_runs = _find_runs(root)
    for run in set().union(*map(_find_runs, family)):
        with suppress(*UNREADABLE):
            if run not in registered_runs or LINEAGE_FILE not in file_names(run):
                _record_run(run, family, is_training=False)


def find_repacks(root: Path) -> list[Path]:
    """Return the folders of the existing repacks of the dataset ``root``, followed by their repacks, and so on."""
    family = [resolve(root)]
    for dataset in family:
        family.extend(path for path in _find_own_repacks(dataset) if path not in family)
    return family[1:]


def list_run_sources(run: Path) -> list[Path]:
    """Return the folders that a training run has recorded for its datasets. Raise one of :data:`UNREADABLE` if it
    cannot be read.
    """
    return [place for use in read_uses(run) for place in use.folders]


def _find_own_repacks(root: Path) -> DatasetsByPath:
    """Return the existing repacks that a dataset has recorded, except those that were not made from it."""
    repacks: DatasetsByPath = {}
    for entry in read_derivatives_by_kind(root, "repack"):
        with suppress(*UNREADABLE):
            record = DatasetRecord.load(root)
            for path, repack in find_datasets(entry.list_candidate_paths(root), [entry.dataset_id]).items():
                is_descendant = not list_state_ids(record).isdisjoint(list_original_states(repack.config))
                if is_descendant and not find_other_owner(root, record, entry, path):
                    repacks[path] = repack
    return repacks


def _find_runs(root: Path) -> set[Path]:
    """Return the folders of the existing training runs that are registered with a dataset, and not just with the
    dataset of which it is a copy.
    """
    runs = set()
    for entry in read_derivatives_by_kind(root, "run"):
        with suppress(*UNREADABLE):
            for run in [place for place in entry.list_candidate_paths(root) if RUN_RECORD_FILE in file_names(place)][
                :1
            ]:
                if not find_other_owner(root, DatasetRecord.load(root), entry, run, list_run_sources(run)):
                    runs.add(run)
    return runs


def _record_run(run: Path, search_paths: Sequence[Path], *, is_training: bool) -> DatasetsByPath:
    """Update a run's lineage file with the present locations of its datasets, and register the run with each of them.

    Args:
        search_paths: Further folders in which the datasets may be.
        is_training: Whether the run itself is calling. Its first such call overwrites existing registrations, and warns
            if the data of an earlier run cannot be found.

    Returns:
        The datasets that were found.
    """
    is_first = is_training and LINEAGE_FILE not in file_names(run)
    uses = []
    datasets: DatasetsByPath = {}
    for use in read_uses(run, search_paths):
        located_datasets = use.locate([*search_paths, *datasets])
        datasets |= located_datasets
        if use.parent and is_first and not located_datasets:
            logger.warning(
                "the training data of %s was not found, so pass %s to any later takedown from that data yourself",
                use.parent,
                run,
            )
        # Store each dataset's lasting id too. A backup that was made before the run may never have had the state that
        # the run used, but it has the same id.
        states = dict.fromkeys([*use.states, *(record.id for record in located_datasets.values())])
        uses.append(replace(use, states=tuple(states), folders=tuple(dict.fromkeys([*located_datasets, *use.folders]))))

    for root, record in datasets.items():
        register_derivative(
            root, Derivative.from_output(root, "run", run, blocks=record.manifest.blocks), replaces=is_first
        )
    if uses:
        write_uses(run, uses)
    return datasets
