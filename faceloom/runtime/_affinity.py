"""Keeps the jobs of one source on one node, so that the source is fetched once."""

from collections import OrderedDict, deque
from collections.abc import Collection, Mapping
from typing import Generic, TypeVar

JobT = TypeVar("JobT")

PATIENCE_S = 10.0
"""A job waits this long for its node before an idle worker elsewhere may take it."""
_REMEMBERED = 65_536


class SourceAffinity(Generic[JobT]):
    """The node of each recent source, and the jobs that wait for their node. ``kept`` are sources that nodes already have."""

    def __init__(self, kept: Mapping[str, str]) -> None:
        self.waiting = 0
        self._kept = kept
        self._recent: OrderedDict[str, str | None] = OrderedDict()
        self._queues: dict[str, deque[tuple[float, JobT]]] = {}
        self._absent: set[str] = set()

    def find_node(self, source: str) -> str | None:
        """The node that has ``source``; None if any node will do."""
        node = self._recent.get(source) or self._kept.get(source)
        return None if node in self._absent else node

    def record_node(self, source: str, node: str | None) -> None:
        """Remember that ``node`` works on ``source``."""
        self._recent[source] = node
        self._recent.move_to_end(source)
        if len(self._recent) > _REMEMBERED:
            self._recent.popitem(last=False)

    def hold(self, job: JobT, node: str, now: float) -> None:
        """Let ``job`` wait for a worker of ``node``."""
        self._queues.setdefault(node, deque()).append((now, job))
        self.waiting += 1

    def pop_job(self, node: str | None) -> JobT | None:
        """The next job that waits for ``node``."""
        if node is None or not (queue := self._queues.get(node)):
            return None
        self.waiting -= 1
        return queue.popleft()[1]

    def hand_over(self, node: str | None, now: float) -> None:
        """Give ``node``, which has nothing to do, half of the longest overdue queue. That splits one source at most."""
        queue = max((each for each in self._queues.values() if _is_overdue(each, now)), key=len, default=None)
        if node is not None and queue is not None:
            later = [queue.pop() for _ in range((len(queue) + 1) // 2)]
            self._queues.setdefault(node, deque()).extend(reversed(later))

    def release(self, staffed: Collection[str | None], now: float) -> list[JobT]:
        """Take out the overdue jobs of nodes that are not ``staffed``. Those nodes get no more until they have a worker."""
        gone = [node for node, queue in self._queues.items() if node not in staffed and _is_overdue(queue, now)]
        self._absent = self._absent.union(gone).difference(staffed)
        jobs = [job for node in gone for _, job in self._queues.pop(node)]
        self.waiting -= len(jobs)
        return jobs


def _is_overdue(queue: deque[tuple[float, JobT]], now: float) -> bool:
    return bool(queue) and now - queue[0][0] >= PATIENCE_S
