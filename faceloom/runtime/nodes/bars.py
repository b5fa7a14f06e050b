"""Track the nodes that are excluded from work, with the reason and the time at which each is checked again.

A node's *bar* is lifted when it passes the node check. This module does not import Ray.
"""

import math
import time
from collections.abc import Iterable, Sequence
from dataclasses import dataclass
from logging import getLogger

from faceloom.runtime.nodes.check import PathSnapshot
from faceloom.storage import board

logger = getLogger(__name__)

MAX_BAR_S = 1800.0
"""The longest pause before a barred node is checked again."""
_MIN_RECHECK_S = 10.0
"""The shortest pause before a barred node is checked again, and the shortest interval between its checks."""
_MAX_RECHECK_INTERVAL_S = 60.0
_MAX_LISTED_NODES = 3


@dataclass
class NodeExclusion:
    """The exclusion of one node. Times are on the monotonic clock.

    Attributes:
        host: The node's host name.
        reason: The reason, worded to follow the host name.
        snapshots: Paths that the node must see as the driver does, in addition to passing its whole check.
        since: When the node was barred.
        pause_s: How long to wait before checking it, unless no other node can do its work.
        checked_at: When its last check began or, before the first one, when it was barred.
        is_logged: Whether the warning about it has been logged.
    """

    host: str
    reason: str
    snapshots: Sequence[PathSnapshot]
    since: float
    pause_s: float
    checked_at: float
    is_logged: bool = False


class BarredNodes(dict[str, NodeExclusion]):
    """The current bars, by node id. Changes are published in the cluster's key-value store, where actors and tasks read
    them.

    Attributes:
        newest_at: When a node was last barred, on the monotonic clock.
    """

    def __init__(self) -> None:
        super().__init__()
        self.newest_at = -math.inf
        self._lifted: dict[str, NodeExclusion] = {}
        """The last lifted bar of each node, from which the pause of its next bar is derived."""
        board.put_shared_value("barred", [])

    def add(self, node: str, host: str, reason: str, sights: Sequence[PathSnapshot] = (), pause_s: float = 0.0) -> None:
        """Bar ``node`` with a pause of at least ``pause_s``. If it is barred already, only the reason is updated.

        Args:
            reason: The reason, worded to follow the host name.
            sights: Snapshots of paths that the node must also match before the bar is lifted.
        """
        if node in self:
            self[node].reason = reason
            return
        now = self.newest_at = time.monotonic()
        # Double the pause if the node was barred recently. A node that passes its check but fails its work would
        # otherwise spoil a block of items every few seconds.
        if (previous_bar := self._lifted.pop(node, None)) and now - previous_bar.checked_at < MAX_BAR_S:
            pause_s = max(pause_s, min(2 * previous_bar.pause_s, MAX_BAR_S))
        self[node] = NodeExclusion(host, reason, sights, now, max(pause_s, _MIN_RECHECK_S), now)
        self._post(node)

    def lift(self, node: str) -> None:
        """Let ``node`` work again."""
        self._lifted[node] = self.pop(node)
        self._post(node)
        logger.info("%s has passed its check, and is being used again", self._lifted[node].host, extra={"node": node})

    def is_due(self, node: str, is_missed: bool) -> bool:
        """Return whether a barred node should be checked again now.

        Args:
            is_missed: Whether no other node can do its work. It is then checked frequently, regardless of its pause.
        """
        bar = self[node]
        now = time.monotonic()
        if is_missed:
            return now - bar.checked_at >= _MIN_RECHECK_S

        # After its pause, a node is checked at intervals of a quarter of its bar's age, within the two limits.
        age_s = now - bar.since
        return age_s >= bar.pause_s and now - bar.checked_at >= min(
            max(age_s / 4, _MIN_RECHECK_S), _MAX_RECHECK_INTERVAL_S
        )

    def describe(self, nodes: Iterable[str]) -> str:
        """Return the reasons why these nodes are barred, one per line. Only the first few are listed."""
        lines = sorted({f"{self[node].host} {self[node].reason}" for node in nodes})
        return "\n".join(
            lines[:_MAX_LISTED_NODES]
            + [f"and {len(lines) - _MAX_LISTED_NODES} more"] * (len(lines) > _MAX_LISTED_NODES)
        )

    def log_new_bars(self) -> None:
        """Log a warning for each bar that has not been reported yet."""
        for node, bar in self.items():
            if not bar.is_logged:
                bar.is_logged = True
                logger.warning("a node is excluded from the run: %s", self.describe([node]), extra={"node": node})

    def _post(self, node: str) -> None:
        """Publish the list of barred nodes, and whether ``node`` may work."""
        board.put_shared_value("barred", list(self))
        board.put_shared_value(f"passed/{node}", node not in self)
