"""Notice takedowns while a dataset is being read, and clear the removed data from the reader's cache.

The watcher polls the checksum of ``dataset.json``, which every takedown changes, and also checks it when a read fails.

:class:`TakedownGaps` is immutable. Its ``removals`` are the takedowns since the run began, oldest first, and its
``hashes`` identify the samples to skip. ``moving`` has the new tars that a takedown is still moving into place.
"""

import logging
import os
import threading
from collections import defaultdict
from collections.abc import Callable, Iterable
from time import time
from typing import Any

from faceloom.errors import UserError
from faceloom.host.messages.plural import pluralize
from faceloom.shards.cache import ShardCache
from faceloom.shards.dataset import TakedownEntry
from faceloom.shards.index import DamageError
from faceloom.shards.reading import origin
from faceloom.shards.reading.gaps import TakedownGaps
from faceloom.storage.storage_errors import scrubbed

logger = logging.getLogger(__name__)

LOOK_S = 60.0
"""The interval between checks. While they succeed, a reader returns no sample that was taken down longer ago than this."""


class TakedownWatcher:
    """Keeps the gaps of one open dataset up to date.

    Several threads may use it. It can be pickled and survives a fork.

    Args:
        base: The checksum that the dataset had when the reader's run began.
        last_checksum: The checksum that the dataset had at the last check.
        gaps: The gaps at the last check.
        checked_at: The time of the last check, in seconds since the epoch.
        cache: The cache from which replaced files are deleted.
    """

    def __init__(
        self,
        root: str,
        base: str,
        *,
        last_checksum: str,
        gaps: TakedownGaps,
        checked_at: float,
        cache: ShardCache | None = None,
    ) -> None:
        self.gaps = gaps
        """The current gaps. It is replaced with a new object whenever anything has changed for the reader."""
        self.root = root
        self._base = base
        self.seen = last_checksum
        """The dataset's checksum at the last successful check."""
        self.cache = cache
        self._looked = checked_at
        """The time of the last check by the wall clock, which also runs while a machine is suspended."""
        self._locks: dict[int, threading.Lock] = defaultdict(threading.Lock)
        """One lock per process id, because a forked child may inherit a lock that is held."""
        self.faults: set[str] = set()
        """The messages of errors that no takedown explains. They do not trigger another check."""

    def poll_gaps(self) -> TakedownGaps:
        """Return the gaps, after checking the dataset if the last check is at least :data:`LOOK_S` old."""
        # A negative age means that the clock was set back, which also causes a check.
        if not 0 <= time() - self._looked < LOOK_S:
            self.refresh_if_stale(time() - LOOK_S)
        return self.gaps

    def read_with_retry[T](self, read: Callable[[TakedownGaps], T]) -> T:
        """Return ``read(gaps)``, and call it again if it fails because a takedown has replaced its files.

        Errors that no takedown explains are raised.
        """
        while True:
            gaps = self.poll_gaps()
            try:
                return read(gaps)
            except (DamageError, UserError, OSError) as error:
                # Check for a takedown at once, unless another thread has just found one or this error is known. If the
                # gaps are still the same object afterwards, the error is real. Otherwise the loop reads again.
                if self.gaps is gaps and str(error) not in self.faults:
                    self.refresh_if_stale(time())
                with self._locks[os.getpid()]:
                    if self.gaps is gaps:
                        self.faults.add(str(error))
                        raise
            finally:
                if self.gaps is not gaps:  # This read may have refilled the cache after it was cleared.
                    evict_replaced_files(self.cache, self.gaps.removals[len(gaps.removals) :])

    def refresh_if_stale(self, cutoff_time: float) -> None:
        """Check the dataset for takedowns, unless that was done after ``cutoff_time``. A failed check only logs a
        warning.
        """
        with self._locks[os.getpid()]:
            if cutoff_time < self._looked <= time():
                return
            check_time = time()
            try:
                self.update()
            except Exception as error:  # every fsspec backend has its own exceptions
                # Carry on, because a reader that has all its samples in a cache can outlast an outage of the storage.
                logger.warning("%s: cannot check for takedowns: %s", scrubbed(self.root), scrubbed(str(error)))
                check_time = time()
            self._looked = check_time

    def update(self) -> None:
        """Read the dataset's record if it may have changed, add new takedowns to the gaps, and evict the replaced files."""
        # The end of a move does not change the checksum, so the whole record is read while one is under way.
        if not self.gaps.moving and origin.has_checksum(self.root, self.seen):
            return
        record, is_moving = origin.read_record(self.root)
        old_gaps = self.gaps
        current_gaps = TakedownGaps.find(record, self._base, is_moving=is_moving)
        # Only ever add takedowns, so that removed samples stay out even if the dataset is restored from a backup.
        new_removals = [removal for removal in current_gaps.removals if removal not in old_gaps.removals]
        if new_removals or current_gaps.moving != old_gaps.moving:
            self.gaps = TakedownGaps([*old_gaps.removals, *new_removals], current_gaps.moving)
            self.faults = set()
            evict_replaced_files(self.cache, new_removals)
        if num_newly_skipped := len(self.gaps.hashes) - len(old_gaps.hashes):
            samples = pluralize(num_newly_skipped, "sample", grouped=True)
            logger.warning("%s: skipping %s after a takedown", scrubbed(self.root), samples)
        self.seen = record.checksum

    def __getstate__(self) -> dict[str, Any]:
        return {name: value for name, value in vars(self).items() if name != "_locks"}

    def __setstate__(self, state: dict[str, Any]) -> None:
        vars(self).update(state, _locks=defaultdict(threading.Lock))


def evict_replaced_files(cache: ShardCache | None, removals: Iterable[TakedownEntry]) -> None:
    """Delete the cached copies of the tars, indexes and ledger fragments that the takedowns in ``removals`` have
    replaced.
    """
    if cache is not None and (rewrites := [rewrite for removal in removals for rewrite in removal.rewritten]):
        # Cached copies are named by their sha256. `tars` is the old and the new tar, or empty, and `ledger` is the
        # digest of the old ledger fragment.
        old_digests = {
            sha256 for rewrite in rewrites for tar in rewrite.tars[:1] for sha256 in (tar.sha256, tar.index_sha256)
        }
        cache.erase(old_digests | {rewrite.ledger for rewrite in rewrites})
