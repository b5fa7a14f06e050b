"""Tells an open reader of takedowns, and clears its cache of what they removed."""

import logging
import os
import threading
from collections import defaultdict
from collections.abc import Callable, Iterable
from time import time
from typing import Any, TypeVar

from faceloom.errors import UserError
from faceloom.host._plural import pluralize
from faceloom.shards._reading import origin
from faceloom.shards._reading.gaps import TakedownGaps
from faceloom.shards.cache import ShardCache
from faceloom.shards.dataset import _TakedownEntry
from faceloom.shards.index import DamageError
from faceloom.storage.storage_errors import scrubbed

logger = logging.getLogger("faceloom.shards.reader")

LOOK_S = 60.0
"""A reader returns no sample that was taken down longer ago than this."""
_T = TypeVar("_T")


class TakedownWatcher:
    """Follows the dataset ``root`` for a reader that began at the checksum ``base``.

    At the time ``looked``, the dataset had the checksum ``seen`` and these ``gaps``. Several threads may use it. It can be
    pickled and survives a fork.
    """

    def __init__(
        self, root: str, base: str, *, seen: str, gaps: TakedownGaps, looked: float, cache: ShardCache | None = None
    ) -> None:
        self.gaps = gaps
        """Another object whenever anything has changed for the reader."""
        self._root = root
        self._base = base
        self._seen = seen
        self._cache = cache
        self._looked = looked  # by the wall clock, which also runs while a machine is suspended
        self._locks: dict[int, threading.Lock] = defaultdict(
            threading.Lock
        )  # by process: a fork may inherit a held one
        self._faults: set[str] = set()
        """The errors that no takedown explains."""

    def poll_gaps(self) -> TakedownGaps:
        """The gaps as of at most :data:`LOOK_S` ago."""
        if not 0 <= time() - self._looked < LOOK_S:
            self._refresh_if_stale(time() - LOOK_S)
        return self.gaps

    def read_with_retry(self, read: Callable[[TakedownGaps], _T]) -> _T:
        """Call ``read``, and again if it fails because a takedown has replaced its files. Raises its other errors."""
        while True:
            gaps = self.poll_gaps()
            try:
                return read(gaps)
            except (DamageError, UserError, OSError) as error:
                if self.gaps is gaps and str(error) not in self._faults:
                    self._refresh_if_stale(time())
                with self._locks[os.getpid()]:
                    if self.gaps is gaps:
                        self._faults.add(str(error))
                        raise
            finally:
                if self.gaps is not gaps:  # this read may have filled the cache after it was cleared
                    evict_replaced_files(self._cache, self.gaps.removals[len(gaps.removals) :])

    def _refresh_if_stale(self, moment: float) -> None:
        with self._locks[os.getpid()]:
            if moment < self._looked <= time():
                return
            began = time()
            try:
                self._update()
            except Exception as error:  # every fsspec backend has its own exceptions
                # A reader that has all its samples in a cache outlasts a storage that is down.
                logger.warning("%s: cannot check for takedowns: %s", scrubbed(self._root), scrubbed(str(error)))
                began = time()
            self._looked = began

    def _update(self) -> None:
        if not self.gaps.moving and origin.has_checksum(self._root, self._seen):
            return
        record, is_moving = origin.read_record(self._root)
        was = self.gaps
        now = TakedownGaps.find(record, self._base, is_moving=is_moving)
        # If a backup comes back, what was taken down stays out.
        new = [each for each in now.removals if each not in was.removals]
        if new or now.moving != was.moving:
            self.gaps, self._faults = TakedownGaps([*was.removals, *new], now.moving), set()
            evict_replaced_files(self._cache, new)
        if count := len(self.gaps.hashes) - len(was.hashes):
            samples = pluralize(count, "sample", grouped=True)
            logger.warning("%s: skipping %s after a takedown", scrubbed(self._root), samples)
        self._seen = record.checksum

    def __getstate__(self) -> dict[str, Any]:
        return {name: value for name, value in vars(self).items() if name != "_locks"}

    def __setstate__(self, state: dict[str, Any]) -> None:
        vars(self).update(state, _locks=defaultdict(threading.Lock))


def evict_replaced_files(cache: ShardCache | None, removals: Iterable[_TakedownEntry]) -> None:
    """Delete the copies of the tars, indexes and ledger fragments that ``removals`` have replaced."""
    if cache is not None and (rewritten := [each for removal in removals for each in removal.rewritten]):
        old = {sha256 for each in rewritten for tar in each.tars[:1] for sha256 in (tar.sha256, tar.index_sha256)}
        cache._erase(old | {each.ledger for each in rewritten})
