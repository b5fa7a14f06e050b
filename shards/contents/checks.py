"""Check the files beside a dataset's tars and ledger, for ``faceloom verify``.

A check takes the dataset folder, the name of the file or folder to check, and the dataset's record, and returns an
iterator over the problems. ``kinds.py`` registers a check for each kind of file. A :class:`Problem` takes the file, the
member of a tar (always None here), and a message.
"""

import io
from collections.abc import Callable, Iterator
from pathlib import Path

import numpy as np
import pyarrow as pa
import pyarrow.parquet as pq

from faceloom.errors import UserError
from faceloom.shards.catalogue.parallel_map import map_small_files
from faceloom.shards.dataset import DatasetRecord
from faceloom.shards.decisions.decisions import DECISIONS_NAME, is_truncated, read_decisions
from faceloom.shards.decisions.stills import StillRow, read_still_image, read_stills
from faceloom.shards.format.inventory import LostFile, read_dataset_file
from faceloom.shards.format.tar_check import Problem
from faceloom.shards.side_tables.captions import captions_file, find_captions
from faceloom.shards.side_tables.measures import check_measures
from faceloom.storage.whole_files import block_tables, parquet_source

_OPTIONAL_FILE_ADVICE = "restore it from a backup, or delete it; the samples do not need it"


def make_read_check(read: Callable[[Path], object]) -> Callable[[Path, str, DatasetRecord], Iterator[Problem]]:
    """Create the check for a kind of file whose reader, ``read``, raises :class:`UserError` for any damage."""

    def check(root: Path, name: str, _record: DatasetRecord) -> Iterator[Problem]:
        try:
            read(root)
        except LostFile:  # The check of the inventory reports this.
            return
        except UserError as error:
            yield Problem(name, None, str(error))

    return check


def read_decisions_strictly(root: Path) -> None:
    """Read the reviewers' decisions, and raise :class:`UserError` if they are damaged or their last line is truncated.

    Other readers ignore half a last line, which a killed review may leave. But in a dataset without an inventory, it
    may mean that more was lost.
    """
    read_decisions(root)
    if is_truncated(read_dataset_file(root, DECISIONS_NAME) or b""):
        raise UserError(
            "its last line is truncated; restore the file from a backup, or delete that line if `faceloom review` was killed"
        )


def check_captions(root: Path, _name: str, record: DatasetRecord) -> Iterator[Problem]:
    """Report a problem for each block whose captions file cannot be read."""

    def check(block: int) -> Problem | None:
        try:
            find_captions(root, block)
        except UserError as error:
            return Problem(captions_file(block), None, str(error))
        return None

    return filter(None, map_small_files(root, check, range(record.manifest.blocks)))


def check_added_columns(root: Path, _name: str, record: DatasetRecord) -> Iterator[Problem]:
    """Report the problems in ``measures/``, by comparing the files of each measure or imported table with its record."""
    return check_measures(root, record)


def check_still_images(root: Path, name: str, _record: DatasetRecord) -> Iterator[Problem]:
    """Report a problem for each still whose file is missing or differs from its checksum."""

    def check(still: StillRow) -> Problem | None:
        try:
            read_still_image(root, still)
        except UserError as error:
            return Problem(f"{name}/{still['file']}", None, str(error))
        return None

    try:
        stills_with_files = read_stills(root).select(["file", "sha256"]).drop_null().to_pylist()
    except UserError:  # The check of the table reports this.
        stills_with_files = []
    return filter(None, map_small_files(root, check, stills_with_files))


def check_tables(root: Path, name: str, _record: DatasetRecord) -> Iterator[Problem]:
    """Read every page of the per-block Parquet tables in the folder ``name``, and report a problem for each unreadable
    one.
    """

    def check(path: Path) -> Problem | None:
        try:
            with pq.ParquetFile(parquet_source(path), page_checksum_verification=True) as file:
                file.read()
        except (pa.ArrowException, OSError, ValueError) as error:
            return Problem(f"{name}/{path.name}", None, f"cannot be read ({error}); {_OPTIONAL_FILE_ADVICE}")
        return None

    return filter(None, map_small_files(root, check, block_tables(root / name)))


def check_array(root: Path, name: str, _record: DatasetRecord) -> Iterator[Problem]:
    """Yield a problem if the ``.npy`` file ``name`` cannot be loaded. It has no checksum, so this covers only its
    header and length.
    """
    if (data := read_dataset_file(root, name)) is not None:
        try:
            np.load(io.BytesIO(data), allow_pickle=False)
        except Exception as error:  # NumPy parses the header as Python, which fails in many ways
            yield Problem(name, None, f"cannot be read ({error}); {_OPTIONAL_FILE_ADVICE}")
