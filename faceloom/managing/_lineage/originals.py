"""Finds the originals of a repack: the dataset that its samples were copied from, and that one's originals."""

from collections.abc import Collection, Iterable, Iterator, Mapping
from contextlib import suppress
from pathlib import Path
from typing import Any

from faceloom.errors import UserError
from faceloom.shards._format.build_folder import DATASET_FOLDER
from faceloom.shards._side_tables.derivatives import Derivative, Kind, list_derivative_files, read_derivative, register
from faceloom.shards.dataset import DatasetRecord
from faceloom.storage._whole_files import file_names, resolve
from faceloom.storage.location import is_remote

UNREADABLE = (UserError, OSError, ValueError, NotImplementedError)
"""What a folder raises that is gone, damaged, somebody else's, or in a storage that is not set up here."""
ID_DIGITS = 16
_MOST_NEIGHBOURS = 100

Datasets = dict[Path, DatasetRecord]


def list_states(record: DatasetRecord) -> set[str]:
    """List the starts of all checksums that the dataset has had. One of them is its id."""
    return {checksum[:ID_DIGITS] for checksum in (record.checksum, *record.continues)}


def list_bases(config: Mapping[str, Any]) -> list[str]:
    """List the states that the originals of a dataset had when they were copied, the nearest first."""
    steps = (config[name] for name in ("repacked_from", "redecided_from") if name in config)
    return [base for step in steps for base in (step["base"][:ID_DIGITS], *list_bases(step))]


def read_entries(root: Path, kind: Kind) -> Iterator[Derivative]:
    """Read the entries of one kind. Damaged ones are skipped; ``verify`` and takedowns name them."""
    with suppress(*UNREADABLE):
        for file in list_derivative_files(root):
            with suppress(*UNREADABLE):
                if (entry := read_derivative(file)).kind == kind:
                    yield entry


def find_datasets(places: Iterable[Path], states: Collection[str | None]) -> Datasets:
    """Find the datasets at ``places`` that have had one of ``states``. Of copies, only the first counts."""
    found: dict[str, tuple[Path, DatasetRecord]] = {}
    for place in dict.fromkeys(map(resolve, places)):
        with suppress(*UNREADABLE):
            if not list_states(record := DatasetRecord.load(place)).isdisjoint(states):
                found.setdefault(record._id, (place, record))
    return dict(found.values())


def find_linked(root: Path, kind: Kind) -> Datasets:
    """Find the repacks or the originals that ``root`` has recorded, as far as they are still there."""
    found: Datasets = {}
    for entry in read_entries(root, kind):
        found |= find_datasets(entry.list_candidate_paths(root), [entry.dataset_id])
    return found


def find_originals(root: Path, record: DatasetRecord) -> Datasets:
    """Find the originals of the dataset ``root`` that are still there, the build last."""
    if not (bases := list_bases(record.config)):
        return {}
    found = find_linked(root, "original") or dict(_find_beside(root, record))
    for path, original in list(found.items()):
        if len(list_bases(original.config)) < len(bases):
            found |= find_originals(path, original)
    return dict(sorted(found.items(), key=lambda item: -len(list_bases(item[1].config))))


def link_repack(root: Path, source: Path) -> None:
    """Tell the repack ``root`` of ``source`` and of its originals, and tell these of ``root``."""
    own_id = DatasetRecord.load(root)._id
    record = DatasetRecord.load(source)
    originals = find_originals(source, record)
    for path, original in ({source: record} | originals).items():
        if is_remote(path) or not is_remote(root):  # an upload gets no local path
            register(root, Derivative.from_output(root, "original", path, original._id))
    for path in originals:
        register(path, Derivative.from_output(path, "repack", root, own_id))


def register_evaluation(root: Path, folder: Path) -> None:
    """Tell the dataset ``root`` and its originals that ``folder`` has copies of its samples."""
    for path in (root, *find_originals(root, DatasetRecord.load(root))):
        register(path, Derivative.from_output(path, "evaluation", folder))


def _find_beside(root: Path, record: DatasetRecord) -> Iterator[tuple[Path, DatasetRecord]]:
    """Find neighbours that have recorded the repack. Released versions wrote no link, and a build may be renamed."""
    folder = resolve(root).parent
    with suppress(*UNREADABLE):
        for name in sorted(file_names(folder))[:_MOST_NEIGHBOURS]:
            places = folder / name, folder / name / DATASET_FOLDER
            for path, original in find_datasets(places, list_bases(record.config)).items():
                if any(entry.dataset_id == record._id for entry in read_entries(path, "repack")):
                    yield path, original
