"""Keep the jobs that read the same remote source file on one node, so that the file is downloaded only once.

Sources are identified by URL, and nodes by Ray's node id. The ``now`` arguments are seconds on the monotonic clock.
"""

from collections import OrderedDict, deque
from collections.abc import Collection, Mapping

PATIENCE_S = 10.0
"""How long a job waits for its node before an idle worker on another node may take it."""
_MAX_RECENT_SOURCES = 65_536
"""The number of recently used sources whose node is remembered."""


class SourceAffinity[JobT]:
    """The node of each recent source, and the jobs that are waiting for a worker on their source's node.

    Args:
        cached_sources: Maps the URL of each source that is already cached to a node that has it.

    Attributes:
        waiting: The number of waiting jobs, over all nodes.
    """

    def __init__(self, cached_sources: Mapping[str, str]) -> None:
        self.waiting = 0
        self._cached_sources = cached_sources
        """A node for each source that was already cached at the start."""
        self._recent: OrderedDict[str, str | None] = OrderedDict()
        """The node that last worked on each source, with the least recently used source first."""
        self._queues: dict[str, deque[tuple[float, JobT]]] = {}
        """The waiting jobs of each node, each with the time at which it began to wait."""
        self._absent_nodes: set[str] = set()
        """Nodes whose jobs were released because they had no worker."""

    def find_node(self, source: str) -> str | None:
        """Return the node that has ``source``, or None if any node will do."""
        node = self._recent.get(source) or self._cached_sources.get(source)
        return None if node in self._absent_nodes else node

    def record_node(self, source: str, node: str | None) -> None:
        """Remember that ``node`` works on ``source``."""
        self._recent[source] = node
        self._recent.move_to_end(source)
        if len(self._recent) > _MAX_RECENT_SOURCES:
            self._recent.popitem(last=False)

    def hold(self, job: JobT, node: str, now: float) -> None:
        """Queue ``job`` until a worker on ``node`` is free."""
        self._queues.setdefault(node, deque()).append((now, job))
        self.waiting += 1

    def pop_job(self, node: str | None) -> JobT | None:
        """Remove and return the next job that is waiting for ``node``, or return None if there is none."""
        if node is None or not (queue := self._queues.get(node)):
            return None
        self.waiting -= 1
        return queue.popleft()[1]

    def hand_over(self, node: str | None, now: float) -> None:
        """Move the later half of the longest overdue queue to ``node``, which has nothing to do.

        Taking consecutive jobs splits at most one source between the two nodes.
        """
        queue = max(
            (node_queue for node_queue in self._queues.values() if _is_overdue(node_queue, now)), key=len, default=None
        )
        if node is not None and queue is not None:
            moved_entries = [queue.pop() for _ in range((len(queue) + 1) // 2)]
            self._queues.setdefault(node, deque()).extend(reversed(moved_entries))

    def release(self, nodes_with_workers: Collection[str | None], now: float) -> list[JobT]:
        """Remove and return the jobs of each node that has no worker and whose queue is overdue.

        :meth:`find_node` does not return such a node until a later call finds that it has a worker again.
        """
        absent_nodes = [
            node for node, queue in self._queues.items() if node not in nodes_with_workers and _is_overdue(queue, now)
        ]
        self._absent_nodes = self._absent_nodes.union(absent_nodes).difference(nodes_with_workers)
        jobs = [job for node in absent_nodes for _, job in self._queues.pop(node)]
        self.waiting -= len(jobs)
        return jobs


def _is_overdue[JobT](queue: deque[tuple[float, JobT]], now: float) -> bool:
    """Return whether the first job in ``queue`` has waited for at least :data:`PATIENCE_S`."""
    return bool(queue) and now - queue[0][0] >= PATIENCE_S
