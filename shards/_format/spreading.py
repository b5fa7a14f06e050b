"""Decides where a command works through the parts of a dataset: on the cluster, in threads, or one after the other."""

from collections import deque
from collections.abc import Callable, Iterable, Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import chdir, contextmanager, nullcontext
from contextvars import ContextVar, copy_context
from functools import partial
from importlib.util import find_spec
from itertools import islice
from pathlib import Path
from typing import TypeVar

from faceloom.errors import UserError
from faceloom.host._counting import iter_with_progress, use_progress_display
from faceloom.runtime._nodes.needs import NodeRequirement, requirement_scope
from faceloom.runtime._tasks import map_tasks
from faceloom.shards.dataset import DatasetRecord
from faceloom.shards.index import DamageError
from faceloom.storage.location import is_remote

_Item = TypeVar("_Item")
_Result = TypeVar("_Result")
_LARGE_BYTES = 8 << 30
"""Less does not pay for the start of Ray."""
_SMALL_AT_ONCE = 16
_LARGE_AT_ONCE = 4
_address: ContextVar[str | None] = ContextVar("address", default=None)
"""Empty for the default cluster, and None if no cluster may be used."""


@contextmanager
def allow_cluster(address: str | None) -> Iterator[None]:
    """In the block, large work joins or starts a cluster. With an ``address``, small work does too."""
    token = _address.set(address or "")
    try:
        yield
    finally:
        _address.reset(token)


def count_shard_bytes(record: DatasetRecord, parts: Iterable[int]) -> int:
    """The size of the tars of ``parts``, which stands for the work on them."""
    wanted = set(parts)
    return sum(file.bytes for file in record.shards if file.part in wanted)


def map_small_files(
    root: Path, work: Callable[[_Item], _Result], items: Sequence[_Item], unit: str = "file"
) -> Iterator[_Result]:
    """Yield ``work`` of each item, in order, and count them. For small files below ``root``."""
    return iter_with_progress(_map_here(work, items, _SMALL_AT_ONCE if is_remote(root) else 1), len(items), unit)


def map_large_parts(
    folders: Sequence[Path],
    work: Callable[[_Item], _Result],
    items: Iterable[_Item],
    total: int,
    nbytes: int,
    out: Path | None = None,
) -> Iterator[_Result]:
    """Like :func:`map_small_files`, for ``total`` parts with about ``nbytes`` in all.

    ``work`` uses ``folders``, which exist. ``out`` is the one that it writes to.
    """
    address = _address.get()
    local = [folder for folder in folders if not is_remote(folder)]
    if total < 2 or address is None or not (address or (nbytes >= _LARGE_BYTES and find_spec("ray"))):
        threads = 1 if len(local) == len(folders) else _LARGE_AT_ONCE
        yield from iter_with_progress(_map_here(work, items, threads), total, "part")
        return
    from faceloom.runtime.cluster import connect

    connect(address or None)
    here = None if all(folder.is_absolute() for folder in local) else Path.cwd()
    try:
        with requirement_scope(
            *(NodeRequirement.from_path("output" if each == out else "folder", each) for each in folders)
        ):
            yield from map_tasks(partial(_work_there, work, here), items, "part", total)
    except _Damage as error:
        raise DamageError(str(error)) from None


class _Damage(UserError):
    """Takes a :class:`DamageError` through Ray, which would put a traceback into its message."""


def _work_there(work: Callable[[_Item], _Result], here: Path | None, item: _Item) -> _Result:
    try:
        with nullcontext() if here is None else chdir(here):
            return work(item)
    except DamageError as error:
        raise _Damage(str(error)) from None


def _map_here(work: Callable[[_Item], _Result], items: Iterable[_Item], threads: int) -> Iterator[_Result]:
    def work_uncounted(item: _Item) -> _Result:
        with use_progress_display(None):
            return work(item)

    if threads == 1:
        yield from map(work_uncounted, items)
        return
    with ThreadPoolExecutor(threads) as pool:
        started = (pool.submit(copy_context().run, work_uncounted, item) for item in items)
        running = deque(islice(started, threads))
        while running:
            result = running.popleft().result()
            running.extend(islice(started, 1))
            yield result
