"""Finds the originals of a repack: the dataset that its samples were copied from, and that one's originals."""

from collections.abc import Collection, Iterable, Iterator, Mapping
from contextlib import suppress
from pathlib import Path
from typing import Any

from faceloom.errors import UserError
from faceloom.shards._format.build_folder import DATASET_FOLDER
from faceloom.shards._side_tables.derivatives import (
    Derivative,
    Kind,
    list_derivative_files,
    read_derivative,
    register_derivative,
)
from faceloom.shards.dataset import DatasetRecord
from faceloom.storage._whole_files import file_names, resolve
from faceloom.storage.location import is_remote

UNREADABLE = (UserError, OSError, ValueError, NotImplementedError)
"""What a folder raises that is gone, damaged, somebody else's, or in a storage that is not set up here."""
ID_DIGITS = 16
_MOST_NEIGHBOURS = 100

DatasetsByPath = dict[Path, DatasetRecord]


def list_state_ids(record: DatasetRecord) -> set[str]:
    """List the starts of all checksums that the dataset has had. One of them is its id."""
    return {checksum[:ID_DIGITS] for checksum in (record.checksum, *record.continues)}


def list_original_states(config: Mapping[str, Any]) -> list[str]:
    """List the states that the originals of a dataset had when they were copied, the nearest first."""
    steps = (config[name] for name in ("repacked_from", "redecided_from") if name in config)
    return [base for step in steps for base in (step["base"][:ID_DIGITS], *list_original_states(step))]


def read_derivatives_by_kind(root: Path, kind: Kind) -> Iterator[Derivative]:
    """Read the entries of one kind. Damaged ones are skipped; ``verify`` and takedowns name them."""
    with suppress(*UNREADABLE):
        for file in list_derivative_files(root):
            with suppress(*UNREADABLE):
                if (entry := read_derivative(file)).kind == kind:
                    yield entry


def find_datasets(places: Iterable[Path], states: Collection[str | None]) -> DatasetsByPath:
    """Find the datasets at ``places`` that have had one of ``states``. Of copies, only the first counts."""
    found: dict[str, tuple[Path, DatasetRecord]] = {}
    for place in dict.fromkeys(map(resolve, places)):
        with suppress(*UNREADABLE):
            if not list_state_ids(record := DatasetRecord.load(place)).isdisjoint(states):
                found.setdefault(record._id, (place, record))
    return dict(found.values())


def find_linked_datasets(root: Path, kind: Kind) -> DatasetsByPath:
    """Find the repacks or the originals that ``root`` has recorded, as far as they are still there."""
    found: DatasetsByPath = {}
    for entry in read_derivatives_by_kind(root, kind):
        found |= find_datasets(entry.list_candidate_paths(root), [entry.dataset_id])
    return found


def find_originals(root: Path, record: DatasetRecord) -> DatasetsByPath:
    """Find the originals of the dataset ``root`` that are still there, the build last."""
    if not (bases := list_original_states(record.config)):
        return {}
    found = find_linked_datasets(root, "original") or dict(_find_beside(root, record))
    for path, original in list(found.items()):
        if len(list_original_states(original.config)) < len(bases):
            found |= find_originals(path, original)
    return dict(sorted(found.items(), key=lambda item: -len(list_original_states(item[1].config))))


def link_repack(root: Path, source: Path) -> None:
    """Tell the repack ``root`` of ``source`` and of its originals, and tell these of ``root``."""
    own_id = DatasetRecord.load(root)._id
    record = DatasetRecord.load(source)
    originals = find_originals(source, record)
    for path, original in ({source: record} | originals).items():
        if is_remote(path) or not is_remote(root):  # an upload gets no local path
            register_derivative(root, Derivative.from_output(root, "original", path, original._id))
    for path in originals:
        register_derivative(path, Derivative.from_output(path, "repack", root, own_id))


def register_evaluation(root: Path, folder: Path) -> None:
    """Tell the dataset ``root`` and its originals that ``folder`` has copies of its samples."""
    for path in (root, *find_originals(root, DatasetRecord.load(root))):
        register_derivative(path, Derivative.from_output(path, "evaluation", folder))


def _find_beside(root: Path, record: DatasetRecord) -> Iterator[tuple[Path, DatasetRecord]]:
    """Find neighbours that have recorded the repack. Released versions wrote no link, and a build may be renamed."""
    folder = resolve(root).parent
    with suppress(*UNREADABLE):
        for name in sorted(file_names(folder))[:_MOST_NEIGHBOURS]:
            places = folder / name, folder / name / DATASET_FOLDER
            for path, original in find_datasets(places, list_original_states(record.config)).items():
                if any(entry.dataset_id == record._id for entry in read_derivatives_by_kind(path, "repack")):
                    yield path, original
