"""Moves a step that needs much memory off the driver, whose node is often the smallest of its cluster."""

from collections.abc import Callable
from pathlib import Path
from typing import TypeVar

from faceloom.runtime._tasks import is_connected, map_tasks
from faceloom.shards.dataset import DatasetRecord

_Result = TypeVar("_Result")
_MAX_DRIVER_BYTES = 4 << 30


def offload_if_large(work: Callable[[Path], _Result], root: Path, record: DatasetRecord, sample_bytes: int) -> _Result:
    """``work`` of the dataset ``root``, which needs about ``sample_bytes`` for each sample, and may be repeated.

    If that is much and this process has joined a cluster, it runs in a task that reserves so much.
    """
    nbytes = sample_bytes * sum(shard.samples for shard in record.shards)
    if nbytes <= _MAX_DRIVER_BYTES or not is_connected():
        return work(root)
    # A list of one item would be done here.
    (result,) = map_tasks(work, iter([root.absolute()]), None, memory_bytes=nbytes)
    return result
