"""Find the originals of a repack, and record the links between them.

In a dataset's record, ``continues`` lists the earlier checksums, and ``id`` is the lasting id. An entry's
``dataset_id`` is the lasting id of the dataset that it points to.
"""

from collections.abc import Collection, Iterable, Iterator, Mapping
from contextlib import suppress
from pathlib import Path
from typing import Any

from faceloom.errors import UserError
from faceloom.shards.dataset import DatasetRecord
from faceloom.shards.format.build_folder import DATASET_FOLDER
from faceloom.shards.format.leases import refuse_during_takedown
from faceloom.shards.side_tables.derivative_kinds import Kind
from faceloom.shards.side_tables.derivatives import (
    Derivative,
    list_derivative_files,
    read_derivative,
    register_derivative,
)
from faceloom.storage.urls import is_remote
from faceloom.storage.whole_files import file_names, resolve

UNREADABLE = (UserError, OSError, ValueError, NotImplementedError)
"""The errors from reading a folder that is missing, damaged, somebody else's, or in a storage that is not set up here."""
ID_DIGITS = 16
"""The number of leading digits of a checksum that identify a state."""
_MAX_NEIGHBOURS = 100
"""The number of entries in a repack's parent folder that are searched for its originals."""

DatasetsByPath = dict[Path, DatasetRecord]
"""Maps the folders of some datasets to their records."""


def list_state_ids(record: DatasetRecord) -> set[str]:
    """Return all states that a dataset has had, including the current one. One of them is the dataset's id."""
    return {checksum[:ID_DIGITS] for checksum in (record.checksum, *record.continues)}


def list_original_states(config: Mapping[str, Any]) -> list[str]:
    """Return the states that a dataset's originals had when they were copied, starting with its direct original.

    Args:
        config: The dataset's recorded configuration. For a build, the result is empty.
    """
    # ``shards repack`` writes ``repacked_from``, and ``apply`` writes ``redecided_from``. Each has the original's
    # checksum as ``base``, and nests the original's own entry of that name.
    copy_steps = (config[name] for name in ("repacked_from", "redecided_from") if name in config)
    return [state for step in copy_steps for state in (step["base"][:ID_DIGITS], *list_original_states(step))]


def read_derivatives_by_kind(root: Path, kind: Kind) -> Iterator[Derivative]:
    """Yield a dataset's readable derivative entries of one kind."""
    return (entry for entry in iter_readable_derivatives(root) if entry.kind == kind)


def iter_readable_derivatives(root: Path) -> Iterator[Derivative]:
    """Yield a dataset's derivative entries.

    Unreadable entries are skipped silently, because ``verify`` and takedowns report them.
    """
    with suppress(*UNREADABLE):
        for file in list_derivative_files(root):
            with suppress(*UNREADABLE):
                yield read_derivative(file)


def find_datasets(places: Iterable[Path], states: Collection[str | None]) -> DatasetsByPath:
    """Return the datasets in the folders ``places`` that have had one of the given states.

    Unreadable folders are skipped. If several folders hold copies of the same dataset, only the first is returned.
    """
    datasets_by_id: dict[str, tuple[Path, DatasetRecord]] = {}
    for place in dict.fromkeys(map(resolve, places)):
        with suppress(*UNREADABLE):
            if not list_state_ids(record := DatasetRecord.load(place)).isdisjoint(states):
                datasets_by_id.setdefault(record.id, (place, record))
    return dict(datasets_by_id.values())


def find_linked_datasets(root: Path, kind: Kind) -> DatasetsByPath:
    """Return the repacks or the originals, depending on ``kind``, that a dataset has recorded and that still exist."""
    datasets: DatasetsByPath = {}
    for entry in read_derivatives_by_kind(root, kind):
        datasets |= find_datasets(entry.list_candidate_paths(root), [entry.dataset_id])
    return datasets


def find_originals(root: Path, record: DatasetRecord, *, searches_buckets: bool = True) -> DatasetsByPath:
    """Return those originals of a dataset that still exist, from its direct original back to the build.

    Args:
        searches_buckets: Whether to search the parent folder of a remote dataset that has no working link. That takes
            up to two requests for each of its neighbours.
    """
    if not (original_states := list_original_states(record.config)):
        return {}
    originals = find_linked_datasets(root, "original")
    if not originals and (searches_buckets or not is_remote(root)):
        originals = dict(_find_neighbouring_originals(root, record))

    # Follow each original's own links too. Requiring a shorter chain makes sure that the recursion ends.
    for path, original in list(originals.items()):
        if len(list_original_states(original.config)) < len(original_states):
            originals |= find_originals(path, original, searches_buckets=searches_buckets)
    return dict(sorted(originals.items(), key=lambda item: -len(list_original_states(item[1].config))))


def link_repack(root: Path, source: Path) -> None:
    """Record ``source`` and its originals in the repack ``root``, and record the repack in the originals of ``source``.

    The repack is not recorded in ``source`` itself, because creating it has already done that. A remote repack gets no
    link to a local dataset.
    """
    repack_id = DatasetRecord.load(root).id
    record = DatasetRecord.load(source)
    originals = find_originals(source, record)
    for path, original in ({source: record} | originals).items():
        if is_remote(path) or not is_remote(root):  # A remote repack must not get a link to a local path.
            register_derivative(root, Derivative.from_output(root, "original", path, original.id))
    for path in originals:
        register_derivative(path, Derivative.from_output(path, "repack", root, repack_id))


def register_evaluation(root: Path, folder: Path) -> None:
    """Record in the dataset ``root`` and in its originals that an evaluation's ``folder`` holds copies of its samples.

    Raises :class:`UserError` if a takedown is at work on one of them.
    """
    for path in (root, *find_originals(root, DatasetRecord.load(root))):
        register_derivative(path, Derivative.from_output(path, "evaluation", folder))
        refuse_during_takedown(path)


def _find_neighbouring_originals(root: Path, record: DatasetRecord) -> Iterator[tuple[Path, DatasetRecord]]:
    """Yield the originals in the repack's parent folder that have recorded this repack.

    This is the fallback if a repack has no working link, as when its build was renamed.
    """
    folder = resolve(root).parent
    with suppress(*UNREADABLE):
        for name in sorted(file_names(folder))[:_MAX_NEIGHBOURS]:
            places = folder / name, folder / name / DATASET_FOLDER
            for path, original in find_datasets(places, list_original_states(record.config)).items():
                if any(entry.dataset_id == record.id for entry in read_derivatives_by_kind(path, "repack")):
                    yield path, original
