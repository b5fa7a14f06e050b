"""Say what footage two datasets share, whether or not anybody has run ``faceloom copies``.

``matching.py`` works that out, which takes about as long as a build's search for duplicates. So the result is cached in
the user's temporary folder. It refers to samples only by their positions, so a takedown has nothing to erase in it.
"""

import json
from contextlib import ExitStack, suppress
from dataclasses import dataclass
from functools import cache
from logging import getLogger
from pathlib import Path
from typing import Any

import pyarrow as pa
import pyarrow.parquet as pq

from faceloom.errors import UserError
from faceloom.fingerprint import fingerprint
from faceloom.host import locks
from faceloom.host.messages.plural import pluralize
from faceloom.host.user_folders import temporary_folder
from faceloom.shards.contents.table import SampleTable
from faceloom.shards.side_tables.signatures import SIGNATURE_FOLDER
from faceloom.storage.versions import read_change_stamps
from faceloom.storage.whole_files import write_table

logger = getLogger(__name__)

_REVISION = 1
"""Increase this when ``matching.py``, or the search for copies, changes to give other results."""
_CACHE_FOLDER = "comparisons"
_NOTES_KEY = b"notes"


@dataclass(frozen=True)
class Comparison:
    """What the stored samples of a dataset share with those of another.

    Attributes:
        shares_files: Whether both have samples from one file. Their times and face boxes then tell which overlap.
        pairs: The samples from different files that show the same footage, as :func:`match_samples` returns them.
    """

    shares_files: bool
    pairs: pa.Table

    def __bool__(self) -> bool:
        return self.shares_files or bool(len(self.pairs))

    def turned(self) -> "Comparison":
        """Return the comparison from the side of the other dataset."""
        swaps = {"row": "other_row", "other_row": "row", "covered": "other_covered", "other_covered": "covered"}
        return Comparison(self.shares_files, self.pairs.rename_columns(swaps))


def compare_datasets(table: SampleTable, other: SampleTable) -> Comparison:
    """Compare two datasets, and warn of samples that cannot be compared. Their order does not change what is found.

    Raises:
        UserError: If a ledger or a file of signatures is damaged.
    """
    if other.record.checksum < table.record.checksum:
        return compare_datasets(other, table).turned()
    tables = table, other
    state = _fingerprint_state(tables)
    with ExitStack() as stack:
        path = _lock_cache_file(tables, stack) if state else None
        pairs, notes = _read_cache_file(path)
        if pairs is None or notes.get("state") != state:
            from faceloom.usable.matching import match_samples

            pairs, shares_files, unsigned_counts = match_samples(table, other)
            notes = {"state": state, "shares_files": shares_files, "unsigned": unsigned_counts}
            if path is not None:
                with suppress(OSError, UserError):  # The cache only saves time.
                    write_table(path, pairs.replace_schema_metadata({_NOTES_KEY: json.dumps(notes)}))
    for compared, num_unsigned in zip(tables, notes["unsigned"], strict=True):
        if num_unsigned:
            _warn_of_unsigned(compared.root, num_unsigned)
    return Comparison(notes["shares_files"], pairs)


def _fingerprint_state(tables: tuple[SampleTable, SampleTable]) -> str | None:
    """Return a text that changes with the datasets' stored samples and signatures, or None if there is no such text."""
    if not all(table.record.complete for table in tables):  # An unfinished dataset grows without a new checksum.
        return None
    try:
        stamps = read_change_stamps(table.root / SIGNATURE_FOLDER for table in tables)
    except OSError:
        return None
    return fingerprint(
        revision=_REVISION,
        checksums=[table.record.checksum for table in tables],
        receipts=[[receipt.checksum for receipt in table.receipts] for table in tables],
        signatures=repr([stamps.get(table.root / SIGNATURE_FOLDER) for table in tables]),
    )


def _lock_cache_file(tables: tuple[SampleTable, SampleTable], stack: ExitStack) -> Path | None:
    """Return the cache file of two datasets, or None if there is no folder for it.

    It is locked until the stack is closed, so that only one of a machine's ranks compares the datasets.
    """
    try:
        folder = temporary_folder() / _CACHE_FOLDER
        folder.mkdir(exist_ok=True)
        name = fingerprint(roots=sorted(ascii(str(table.root.absolute())) for table in tables))
        descriptor = stack.enter_context((folder / f"{name}.lock").open("w")).fileno()
    except OSError, UserError:
        return None
    with suppress(OSError):  # Without locks, each rank compares them.
        locks.lock(descriptor)
        stack.callback(locks.unlock, descriptor)
    return folder / f"{name}.parquet"


def _read_cache_file(path: Path | None) -> tuple[pa.Table | None, dict[str, Any]]:
    """Return the pairs and the notes in a cache file, or no pairs if it is missing or damaged."""
    if path is not None:
        with (
            suppress(pa.ArrowException, OSError, ValueError),
            pq.ParquetFile(path, page_checksum_verification=True) as file,
        ):
            return file.read(use_threads=False), json.loads((file.schema_arrow.metadata or {}).get(_NOTES_KEY, b""))
    return None, {}


@cache
def _warn_of_unsigned(root: Path, num_samples: int) -> None:
    """Warn, once per process, that some samples of a dataset have no signature."""
    logger.warning(
        "%s: %s no fingerprint that can be read, so only identical files are recognised in other datasets, and copies "
        "that were encoded again are not; to compare those too, build its footage into a new folder",
        root,
        pluralize(num_samples, "sample has", "samples have", grouped=True),
    )
