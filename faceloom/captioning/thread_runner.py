"""Caption the samples of a dataset in this process, without Ray.

The dataset is captioned one block at a time. An interrupted run keeps the answers that it has received.
"""

from collections import Counter
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from functools import partial
from threading import Event

from faceloom.captioning.selection import CaptionWorkload, DatasetCaptioning, request_caption
from faceloom.captioning.sources import CaptionSource
from faceloom.runtime.jobs.lease import Lease
from faceloom.shards.dataset import DatasetRecord
from faceloom.shards.format.dataset_path import find_dataset
from faceloom.shards.format.leases import lease_for_writing
from faceloom.storage.location import AnyPath


def give_captions(
    root: AnyPath, source: CaptionSource, *, replace: bool, report: Callable[[int, int], None]
) -> Counter[str]:
    """Ask a source for the captions of a dataset's samples, and store them.

    Args:
        root: The folder of the dataset.
        replace: Ask for every sample. Otherwise only the samples are captioned that have no caption, or one that the
            source outranks, such as a build's placeholder.
        report: Called after each block with the number of finished blocks and the total.

    Returns:
        The number of samples by the source of their caption. The key "" counts those without a caption.

    Raises:
        UserError: If the dataset is unfinished or damaged, or while a takedown or another captioning run is at work.
            Also, with the last reason, if the source fails repeatedly.
    """
    root = find_dataset(root)
    DatasetRecord.load_complete(root)  # Check first, so that no lease is written into a folder that is not a dataset.

    # The arguments are the command's name, and the area of the dataset that is locked.
    with lease_for_writing(root, "captions", "captions") as lease:
        work = DatasetCaptioning(root, source.name, source.question, replace=replace)
        request_captions(source, work, lease, report)
        return work.finish()


def request_captions(
    source: CaptionSource, work: CaptionWorkload, lease: Lease, report: Callable[[int, int], None]
) -> None:
    """Ask a source for the captions of a workload in threads, and save each block, even if it is interrupted."""
    # Setting this event ends the calls that are waiting for a model's endpoint. It is set whenever a block ends, so
    # that an error or Ctrl-C need not wait for them. It is cleared for the next block once the pool's threads have
    # finished.
    stopping = source.stopping or Event()
    for block, samples in work.iter_blocks():
        # Use threads rather than Ray, because these sources take milliseconds, or only wait for a server.
        with ExitStack() as stack, ThreadPoolExecutor(source.at_once) as pool:
            stack.callback(stopping.clear)
            try:
                for answer in pool.map(partial(request_caption, source), samples):
                    work.take(answer)
            finally:
                stopping.set()
                pool.shutdown(wait=False, cancel_futures=True)
                lease.check()
                work.save(block)
        report(block + 1, work.blocks)
