"""Gives the samples of a dataset their captions, part by part and in this process. An interrupted run keeps its answers."""

from collections import Counter
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from functools import partial
from logging import getLogger
from threading import Event

from faceloom.managing.captions._captioning import CaptionWorkload, DatasetCaptioning, request_caption
from faceloom.managing.captions.sources import CaptionSource, _make_table_source
from faceloom.runtime.lease import Lease
from faceloom.shards._format.finding import find_dataset
from faceloom.shards._format.leases import lease_for_writing
from faceloom.shards.dataset import DatasetRecord
from faceloom.storage.location import AnyPath

logger = getLogger("faceloom.curation.captions.run")


def give_captions(
    root: AnyPath, source: CaptionSource, *, replace: bool, report: Callable[[int, int], None]
) -> Counter[str]:
    """Ask ``source`` for a caption of every sample that has none, or of all of them with ``replace``.

    Returns the number of samples by where their caption is from; "" are those that have none. ``report`` is called with the
    number of parts that are done, and of all. Raises :class:`UserError` if the dataset is unfinished or damaged, and with the
    last reason if the source fails again and again. Also while a takedown or another run of this is at work.
    """
    root = find_dataset(root)
    DatasetRecord.load_complete(root)  # no lease is written into a folder that is not a dataset
    if matched := source._match and source._match(root):
        source = _make_table_source(matched.texts)
    with lease_for_writing(root, "captions", "captions") as lease:
        work = DatasetCaptioning(root, source.name, source.question, replace=replace)
        _request_captions(source, work, lease, report)
        found = work.finish()
    for note in matched.summarise_effect()[1] if matched else ():
        logger.warning("%s", note)
    return found


def _request_captions(
    source: CaptionSource, work: CaptionWorkload, lease: Lease, report: Callable[[int, int], None]
) -> None:
    stopping = source._stopping or Event()
    for part, samples in work.parts():
        # Threads, not Ray: these sources take milliseconds, or only wait for a server.
        with ExitStack() as stack, ThreadPoolExecutor(source.at_once) as pool:
            stack.callback(stopping.clear)
            try:
                for answer in pool.map(partial(request_caption, source), samples):
                    work.take(answer)
            finally:
                stopping.set()
                pool.shutdown(wait=False, cancel_futures=True)
                lease.check()
                work.save(part)
        report(part + 1, work.blocks)
