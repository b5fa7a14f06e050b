"""Map a function over the files or blocks of a dataset: on a Ray cluster, in threads, or one item after the other.

A cluster is used only within :func:`allow_cluster`. Otherwise, remote data is processed in threads, and local data
sequentially.
"""

from collections.abc import Callable, Iterable, Iterator, Sequence
from contextlib import chdir, contextmanager, nullcontext
from contextvars import ContextVar
from functools import partial
from pathlib import Path

from faceloom.errors import UserError
from faceloom.host.messages.progress_hook import iter_with_progress, use_progress_display
from faceloom.runtime.nodes.needs import NodeRequirement, requirement_scope
from faceloom.runtime.tasks import map_tasks
from faceloom.runtime.workload import is_worth_connecting
from faceloom.shards.dataset import DatasetRecord
from faceloom.shards.index import DamageError
from faceloom.storage.threads import map_ahead
from faceloom.storage.urls import is_remote

_SMALL_FILE_THREADS = 16
"""The number of small remote files that are processed at the same time."""
_LARGE_BLOCK_THREADS = 4
"""The number of remote blocks that are processed at the same time without a cluster."""
_cluster_address: ContextVar[str | None] = ContextVar("address", default=None)
"""The address of the cluster that may be used. It is empty for the default cluster, and None if none may be used."""


@contextmanager
def allow_cluster(address: str | None) -> Iterator[None]:
    """Let :func:`map_large_blocks` join or start a Ray cluster during the ``with`` block.

    Args:
        address: The cluster to use, even for little data. If None, the default cluster is used, and only for much data.
    """
    token = _cluster_address.set(address or "")
    try:
        yield
    finally:
        _cluster_address.reset(token)


def count_shard_bytes(record: DatasetRecord, blocks: Iterable[int]) -> int:
    """Return the total size of the tars of ``blocks``, as an estimate of the work on them."""
    block_set = set(blocks)
    return sum(file.bytes for file in record.shards if file.part in block_set)


def map_small_files[ItemT, ResultT](
    root: Path, work: Callable[[ItemT], ResultT], items: Sequence[ItemT], unit: str = "file"
) -> Iterator[ResultT]:
    """Yield ``work(item)`` for each item, in order, and show the progress.

    This is for work on small files below ``root``. It runs in this process, in threads if ``root`` is remote.

    Args:
        unit: What the progress display calls an item.
    """
    return iter_with_progress(_map_here(work, items, _SMALL_FILE_THREADS if is_remote(root) else 1), len(items), unit)


def map_large_blocks[ItemT, ResultT](
    folders: Sequence[Path],
    work: Callable[[ItemT], ResultT],
    items: Iterable[ItemT],
    total: int,
    nbytes: int,
    out: Path | None = None,
) -> Iterator[ResultT]:
    """Yield ``work(item)`` for each item, in order, and show the progress. Use a cluster if that is allowed and
    worthwhile.

    Args:
        folders: The existing folders that ``work`` uses. The nodes of a cluster are checked for access to them.
        total: The number of items.
        nbytes: The approximate size of the data of all items together.
        out: The one among ``folders`` that ``work`` writes to, if any.
    """
    address = _cluster_address.get()
    local_folders = [folder for folder in folders if not is_remote(folder)]

    if address is None or not is_worth_connecting(address, total, nbytes):
        threads = 1 if len(local_folders) == len(folders) else _LARGE_BLOCK_THREADS
        yield from iter_with_progress(_map_here(work, items, threads), total, "block")
        return
    from faceloom.runtime.cluster import connect

    connect(address or None)

    # A task has another working directory, so it must change to this one if a path is relative.
    working_dir = None if all(folder.is_absolute() for folder in local_folders) else Path.cwd()
    try:
        with requirement_scope(
            *(NodeRequirement.from_path("output" if folder == out else "folder", folder) for folder in folders)
        ):
            yield from map_tasks(partial(_run_in_task, work, working_dir), items, "block", total)
    except _Damage as error:
        raise DamageError(str(error)) from None


class _Damage(UserError):
    """Carries a :class:`DamageError` through Ray, which would otherwise put a traceback into its message."""


def _run_in_task[ItemT, ResultT](work: Callable[[ItemT], ResultT], working_dir: Path | None, item: ItemT) -> ResultT:
    """Return ``work(item)`` in a Ray task, and wrap a :class:`DamageError` for the way back.

    Args:
        working_dir: The caller's working directory if ``work`` uses relative paths, and otherwise None.
    """
    try:
        with nullcontext() if working_dir is None else chdir(working_dir):
            return work(item)
    except DamageError as error:
        raise _Damage(str(error)) from None


def _map_here[ItemT, ResultT](
    work: Callable[[ItemT], ResultT], items: Iterable[ItemT], threads: int
) -> Iterator[ResultT]:
    """Yield ``work(item)`` for each item, in order, using ``threads`` threads of this process.

    Progress displays within ``work`` are suppressed.
    """

    def work_without_progress(item: ItemT) -> ResultT:
        with use_progress_display(None):
            return work(item)

    return map(work_without_progress, items) if threads == 1 else map_ahead(work_without_progress, items, threads)
