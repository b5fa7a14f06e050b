"""Find out when the blocks of a dataset were committed, by the clock of its storage.

A block is committed by writing its ledger fragment, so that file's modification time is used.
"""

from contextlib import suppress
from pathlib import Path

from faceloom.shards.dataset import LEDGER_FOLDER, ledger_path
from faceloom.storage import transfers
from faceloom.storage.urls import is_remote

_TIME_KEYS = ("LastModified", "last_modified", "mtime", "updated", "created")
"""The names that different storages give to a file's time in a listing, in order of preference."""


def find_last_commit(dataset: Path) -> float:
    """Return when the most recent block was committed, in seconds since the epoch, or 0 if there is no block."""
    folder = dataset / LEDGER_FOLDER
    if is_remote(folder):  # Each `stat` is a request, so pick the newest file from the listing.
        entries = [entry for entry in transfers.listing(folder) if entry["name"].endswith(".parquet")]
        entries.sort(key=lambda entry: [entry[key] for key in _TIME_KEYS if entry.get(key)][:1])
        paths = [folder / entry["name"].rpartition("/")[2] for entry in entries[-1:]]
    else:
        paths = list(folder.glob("part-*.parquet"))
    return max((path.stat().st_mtime for path in paths), default=0.0)


def is_newer_than_block(file: str, dataset: Path, block: int) -> bool:
    """Return whether ``file`` has changed since block ``block`` was committed. Return False unless both exist locally.

    The file's ctime is compared, because downloaders set its modification time back.
    """
    with suppress(OSError):
        return not is_remote(dataset) and Path(file).stat().st_ctime_ns > ledger_path(dataset, block).stat().st_mtime_ns
    return False
