"""When the blocks of a dataset were committed, by the clock of its storage."""

from contextlib import suppress
from pathlib import Path

from faceloom.shards.dataset import LEDGER_FOLDER, ledger_path
from faceloom.storage import transfers
from faceloom.storage.location import is_remote

_TIME_KEYS = ("LastModified", "last_modified", "mtime", "updated", "created")  # as the storages call it in a listing


def find_last_commit(dataset: Path) -> float:
    """In seconds since the epoch; 0 without a block."""
    folder = dataset / LEDGER_FOLDER
    if is_remote(folder):  # where each `stat` is a request
        listed = [each for each in transfers.listing(folder) if each["name"].endswith(".parquet")]
        listed.sort(key=lambda each: [each[key] for key in _TIME_KEYS if each.get(key)][:1])
        paths = [folder / each["name"].rpartition("/")[2] for each in listed[-1:]]
    else:
        paths = list(folder.glob("part-*.parquet"))
    return max((path.stat().st_mtime for path in paths), default=0.0)


def is_newer_than_block(file: str, dataset: Path, part: int) -> bool:
    """False unless both are local. Downloaders set a file's date back, so its ctime counts."""
    with suppress(OSError):
        return not is_remote(dataset) and Path(file).stat().st_ctime_ns > ledger_path(dataset, part).stat().st_mtime_ns
    return False
