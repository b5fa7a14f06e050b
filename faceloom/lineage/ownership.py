"""Decide whether a derivative belongs to the dataset that lists it, or to a dataset of which that is only a copy.

A copy of a dataset has the same id and the same entries, and somebody else's dataset may have any entries at all. So
what the derivative itself records about its source counts first. For example, if ``talks`` is copied to ``backup``,
both list the same repack, but it belongs to ``talks`` for as long as that exists and lists it.

An entry's *owner* is the dataset that wrote it. An entry with ``through`` points to something that was made from a
build that the dataset has reused, and not from the dataset itself.
"""

from collections.abc import Iterable
from contextlib import suppress
from pathlib import Path

from faceloom.errors import UserError
from faceloom.lineage.originals import UNREADABLE, iter_readable_derivatives, list_state_ids
from faceloom.shards.dataset import RECORD_NAME, DatasetRecord
from faceloom.shards.format.build_folder import DATASET_FOLDER, EXPORT_FOLDER
from faceloom.shards.side_tables.derivatives import (
    Derivative,
    is_near,
    read_derivatives,
)
from faceloom.storage.location import location
from faceloom.storage.urls import is_remote
from faceloom.storage.whole_files import read_bytes, resolve


class UnknownOwnerError(UserError):
    """A derivative was made from a dataset in another place, of which it is unknown whether it still exists."""


def read_source_entries(dataset: Path) -> list[Derivative]:
    """Return the readable entries of a dataset that point to the datasets from which it was repacked or built."""
    return [entry for entry in iter_readable_derivatives(dataset) if entry.traits.points_back]


def find_other_owner(
    root: Path,
    record: DatasetRecord,
    entry: Derivative,
    path: Path,
    sources: Iterable[Path] = (),
    named: Iterable[Path] = (),
) -> Path | None:
    """Return the dataset from which a derivative was really made, if ``root`` is only a copy of that. Otherwise None.

    The result is also None if that other dataset no longer exists, or no longer has an entry for the derivative. The
    derivative then counts as belonging to ``root``.

    Args:
        entry: The entry that the dataset ``root`` has for the derivative.
        path: Where the derivative is today.
        sources: For a training run, the folders that it has recorded for its datasets.
        named: The folders that the user has named, which may be opened wherever they are.

    Raises:
        UnknownOwnerError: If that other dataset cannot be read, or if only the entry names it and it is in another
            bucket or on another server than ``root``. Such a URL is not opened, because the entries of somebody else's
            dataset must not make this machine contact a server.
    """
    states = list_state_ids(record)
    places = [str(resolve(source)) for source in sources]
    openable_places = {*places, *(str(resolve(folder)) for folder in named)}
    if entry.traits.is_derived_dataset:
        for source in read_source_entries(path):
            with suppress(*UNREADABLE):
                openable_places.update(
                    candidates := [str(resolve(candidate)) for candidate in source.list_candidate_paths(path)]
                )
                places += candidates
            if source.dataset_id in states:
                places.append(source.path)
    if (own_place := str(resolve(root))) in places:
        return None

    # A build's own export belongs to the dataset beside it, even if that has no entry for it.
    build_dataset = resolve(path).parent / DATASET_FOLDER if resolve(path).name == EXPORT_FOLDER else None
    owner = entry.locate_owner(path) or (str(build_dataset) if build_dataset else None)
    unknown_places = []
    for place in dict.fromkeys(filter(None, [*places, owner])):
        if place == own_place:
            continue
        if place not in openable_places and not is_near(place, root):
            unknown_places.append(place)
            continue
        try:
            dataset = resolve(location(place))
            read_bytes(dataset / RECORD_NAME)  # Its error tells a missing dataset from one that cannot be read.
            if (
                dataset != resolve(root)
                and not list_state_ids(DatasetRecord.load(dataset)).isdisjoint(states)
                and (dataset == build_dataset or _has_entry(dataset, path))
            ):
                return dataset
        except FileNotFoundError, NotADirectoryError:
            continue
        except UNREADABLE:
            unknown_places.append(place)

    # A place that could not be examined may hold the real owner. If the owner's place is known, only that place
    # matters, and not those of the derivative's other sources.
    for place in unknown_places:
        if owner in (None, place):
            raise UnknownOwnerError(f"it was made from {place}, which may still exist")
    return None


def _has_entry(dataset: Path, path: Path) -> bool:
    """Return whether a dataset has recorded the folder ``path`` as its own derivative. Raise one of
    :data:`UNREADABLE` if an entry cannot be read.
    """
    return any(
        entry.through is None
        and (entry.path == str(path) if is_remote(path) else resolve(path) in entry.list_candidate_paths(dataset))
        for entry in read_derivatives(dataset)
    )
