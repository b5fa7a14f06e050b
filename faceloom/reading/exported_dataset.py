"""Find the dataset from which an export was made. An export records that dataset's checksum, but not its folder."""

from collections.abc import Iterator, Sequence
from contextlib import suppress
from pathlib import Path

from faceloom.lineage.originals import UNREADABLE
from faceloom.shards.contents.table import SampleTable
from faceloom.shards.dataset import DatasetRecord
from faceloom.shards.format.build_folder import DATASET_FOLDER, EXPORT_RECORD_NAME
from faceloom.shards.format.clip_shards import VALIDATION_FOLDER
from faceloom.shards.format.dataset_path import lacks_file
from faceloom.shards.format.export_origin import ExportOrigin
from faceloom.storage.urls import is_remote
from faceloom.storage.whole_files import file_names, resolve

_MAX_NEIGHBOURS = 100
"""The number of entries in an export's parent folder that are searched for its dataset."""


def find_exported_dataset(export: Path, candidates: Sequence[Path]) -> SampleTable | None:
    """Open the dataset of an export, if it is in the enclosing build, among the candidates, or beside a local export.

    Raises:
        Exception: One of :data:`UNREADABLE`, if the export's record cannot be read.
    """
    if export.name == VALIDATION_FOLDER and lacks_file(export, EXPORT_RECORD_NAME):
        export = export.parent
    origin = ExportOrigin.load(export)
    for root in _iter_places(export, candidates):
        with suppress(*UNREADABLE):
            if origin.is_from_dataset(record := DatasetRecord.load(root)):
                return SampleTable(root, record)
    return None


def _iter_places(export: Path, candidates: Sequence[Path]) -> Iterator[Path]:
    """Yield the folders in which the dataset of an export may be, starting with the most likely."""
    yield export.parent / DATASET_FOLDER
    yield from candidates
    if not is_remote(export):  # A bucket would take two requests for each neighbour.
        folder = resolve(export).parent
        for name in sorted(file_names(folder))[:_MAX_NEIGHBOURS]:
            yield from (folder / name, folder / name / DATASET_FOLDER)
