"""How a run handles damaged samples: it names them, counts them, and stops if there are too many."""

import logging
import math
from collections.abc import Iterable

from faceloom.shards.index import DamageError

logger = logging.getLogger("faceloom.shards.faults")

FEW_SERVED = 10_000
"""The allowed share is applied to at least this many samples."""

_NAMED = 5


class DamageLimit:
    """Limits the share of samples that are replaced because they are damaged to ``max_share``.

    ``max_share * max(served, FEW_SERVED)`` replaced samples are allowed, rounded up. With the default, 0.001, this is up
    to ten early in a run and a thousandth in the long run; with 0, none. Each problem with a file or member is logged
    once.
    """

    def __init__(self, max_share: float) -> None:
        self.max_share = max_share
        self.served = 0
        self.replaced = 0
        self._messages: dict[str, None] = {}  # in the order of their first appearance

    def count(self, served: int, damages: Iterable[list[str]]) -> None:
        """Count a batch of ``served`` samples.

        ``damages`` has one list for each replaced sample: the messages about it and its damaged replacements. Raises
        :class:`DamageError` that names the first damaged members if too many samples have been replaced.
        """
        self.served += served
        for messages in damages:
            self.replaced += 1
            for message in messages:
                if message not in self._messages:
                    self._messages[message] = None
                    logger.warning("damaged and replaced by another sample: %s", message)
        if self.replaced > math.ceil(self.max_share * max(self.served, FEW_SERVED)):
            raise DamageError(
                f"{self.replaced} of {self.served} samples were damaged, more than the allowed share of "
                f"{self.max_share:g}; `faceloom verify` lists all damage of a dataset or export. The first:\n"
                + "\n".join(f"  {message}" for message in list(self._messages)[:_NAMED])
            )
