"""Move a step that needs much memory from the driver to a task on the cluster.

The driver is the process that runs a command. Its node is often the smallest of the cluster.
"""

from collections.abc import Callable
from pathlib import Path

from faceloom.runtime.tasks import is_connected, map_tasks
from faceloom.shards.dataset import DatasetRecord

_MAX_DRIVER_BYTES = 4 << 30
"""A step that is expected to need more memory than this leaves the driver."""


def offload_if_large[ResultT](
    work: Callable[[Path], ResultT], root: Path, record: DatasetRecord, sample_bytes: int
) -> ResultT:
    """Return ``work(root)``, computed in a Ray task if it needs much memory and this process has joined a cluster.

    The task reserves the estimated memory. It may be repeated, so ``work`` must be safe to run twice.

    Args:
        root: The dataset folder.
        sample_bytes: The approximate memory that ``work`` needs per sample of the dataset.
    """
    nbytes = sample_bytes * sum(shard.samples for shard in record.shards)
    if nbytes <= _MAX_DRIVER_BYTES or not is_connected():
        return work(root)
    # Pass an iterator, because `map_tasks` would process a list of one item in this process.
    (result,) = map_tasks(work, iter([root.absolute()]), None, memory_bytes=nbytes)
    return result
