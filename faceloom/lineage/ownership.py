"""Decide whether a derivative belongs to the dataset that lists it, or to a dataset of which that is only a copy.

A *derivative* is an export, a training run, or a dataset that was made from another. The dataset has an *entry* for
it. A copy of the dataset has the same id and the same entries, and somebody else's dataset may have any entries at all.
So what the derivative itself records about its source counts first.
"""

from collections.abc import Iterable
from contextlib import suppress
from pathlib import Path

from faceloom.lineage.originals import UNREADABLE, list_state_ids
from faceloom.shards.dataset import DatasetRecord
from faceloom.shards.format.build_folder import DATASET_FOLDER, EXPORT_FOLDER
from faceloom.shards.side_tables.derivatives import Derivative, list_derivative_files, read_derivative
from faceloom.storage.urls import is_remote
from faceloom.storage.whole_files import resolve


def read_source_entries(dataset: Path) -> list[Derivative]:
    """Return the readable entries of a dataset that point to the datasets from which it was repacked or built."""
    return [entry for entry in _read_entries(dataset) if entry.kind in ("original", "origin")]


def find_other_owner(
    root: Path, record: DatasetRecord, entry: Derivative, path: Path, sources: Iterable[Path] = ()
) -> Path | None:
    """Return the dataset from which a derivative was really made, if ``root`` is only a copy of that. Otherwise None.

    A dataset that no longer exists, or that has forgotten the derivative, leaves it to its copies.

    Args:
        entry: The entry that the dataset ``root`` has for the derivative.
        path: Where the derivative is today.
        sources: For a training run, the folders that it has recorded for its datasets.
    """
    places = list(sources)
    if entry.kind in ("repack", "second cut"):
        for source in read_source_entries(path):
            with suppress(*UNREADABLE):
                places += source.list_candidate_paths(path)
    if resolve(root) in map(resolve, places):
        return None

    # A build's own export needs no entry.
    build_dataset = resolve(path).parent / DATASET_FOLDER if resolve(path).name == EXPORT_FOLDER else None
    with suppress(*UNREADABLE):
        places += filter(None, [entry.locate_owner(root, path) or build_dataset])
    for place in dict.fromkeys(map(resolve, places)):
        with suppress(*UNREADABLE):
            if (
                place != resolve(root)
                and not list_state_ids(DatasetRecord.load(place)).isdisjoint(list_state_ids(record))
                and (place == build_dataset or _has_entry(place, path))
            ):
                return place
    return None


def _has_entry(dataset: Path, path: Path) -> bool:
    """Return whether a dataset has recorded the folder ``path`` as its own derivative."""
    return any(
        entry.through is None
        and (entry.path == str(path) if is_remote(path) else resolve(path) in entry.list_candidate_paths(dataset))
        for entry in _read_entries(dataset)
    )


def _read_entries(dataset: Path) -> list[Derivative]:
    """Return the entries of a dataset that can be read."""
    entries = []
    with suppress(*UNREADABLE):
        for file in list_derivative_files(dataset):
            with suppress(*UNREADABLE):
                entries.append(read_derivative(file))
    return entries
