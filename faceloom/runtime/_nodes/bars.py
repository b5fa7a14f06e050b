"""The nodes that get no work: why, and when each is checked again. Imports no Ray."""

import math
import time
from collections.abc import Iterable, Sequence
from dataclasses import dataclass
from logging import getLogger

from faceloom.runtime._nodes.check import PathSnapshot
from faceloom.storage import _board

logger = getLogger("faceloom.engine")

MAX_BAR_S = 1800.0
_FIRST_S = 10.0
_AGAIN_S = 60.0
_NAMED = 3


@dataclass
class Bar:
    """To be lifted, the node must pass its whole check, and also see ``sights``."""

    host: str
    told: str
    sights: Sequence[PathSnapshot]
    since: float
    pause_s: float
    checked_at: float
    is_told: bool = False


class BarredNodes(dict[str, Bar]):
    """By node. Crews and tasks read them on the board."""

    def __init__(self) -> None:
        super().__init__()
        self.newest_at = -math.inf
        self._lifted: dict[str, Bar] = {}
        _board.put_shared_value("barred", [])

    def add(self, node: str, host: str, told: str, sights: Sequence[PathSnapshot] = (), pause_s: float = 0.0) -> None:
        """Bar ``node`` for at least ``pause_s``. If it is barred already, only the reason changes."""
        if node in self:
            self[node].told = told
            return
        now = self.newest_at = time.monotonic()
        # A node that passes its check but fails its work would else spoil a block every few seconds.
        if (last := self._lifted.pop(node, None)) and now - last.checked_at < MAX_BAR_S:
            pause_s = max(pause_s, min(2 * last.pause_s, MAX_BAR_S))
        self[node] = Bar(host, told, sights, now, max(pause_s, _FIRST_S), now)
        self._post(node)

    def lift(self, node: str) -> None:
        """Let ``node`` work again."""
        self._lifted[node] = self.pop(node)
        self._post(node)
        logger.info("%s has passed its check, and gets work again", self._lifted[node].host, extra={"node": node})

    def is_due(self, node: str, is_missed: bool) -> bool:
        """Whether to check ``node`` again now. One that ``is_missed`` has no other to stand in for it."""
        bar = self[node]
        now = time.monotonic()
        if is_missed:
            return now - bar.checked_at >= _FIRST_S
        age_s = now - bar.since
        return age_s >= bar.pause_s and now - bar.checked_at >= min(max(age_s / 4, _FIRST_S), _AGAIN_S)

    def describe(self, nodes: Iterable[str]) -> str:
        """Say why these barred ``nodes`` get no work."""
        lines = sorted({f"{self[node].host} {self[node].told}" for node in nodes})
        return "\n".join(lines[:_NAMED] + [f"and {len(lines) - _NAMED} more"] * (len(lines) > _NAMED))

    def log_new_bars(self) -> None:
        """Warn once of each bar."""
        for node, bar in self.items():
            if not bar.is_told:
                bar.is_told = True
                logger.warning("a node gets no work: %s", self.describe([node]), extra={"node": node})

    def _post(self, node: str) -> None:
        _board.put_shared_value("barred", list(self))
        _board.put_shared_value(f"passed/{node}", node not in self)
