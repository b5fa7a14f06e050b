"""Log and count the damaged samples that a training run replaces with others, and stop the run if there are too many."""

import logging
import math
from collections.abc import Iterable

from faceloom.shards.index import DamageError

logger = logging.getLogger(__name__)

FEW_SERVED = 10_000
"""The allowed fraction is applied to at least this many samples, so that a few early failures do not stop a run."""

_MAX_QUOTED_MESSAGES = 5
"""How many damage messages the final error quotes."""


class DamageLimit:
    """A limit on the fraction of samples that are replaced because they are damaged.

    ``max_share * max(served, FEW_SERVED)`` replaced samples are allowed, rounded up. With the loader's default of
    0.001, this is up to ten early in a run, and a thousandth in the long run. With 0, it is none. Each problem with a
    file or a tar member is logged once.

    Attributes:
        max_share: The allowed fraction.
        served: The number of samples counted so far.
        replaced: How many of them replaced a damaged sample.
    """

    def __init__(self, max_share: float) -> None:
        self.max_share = max_share
        self.served = 0
        self.replaced = 0
        self._messages: dict[str, None] = {}  # Used as an ordered set.

    def count(self, served: int, damages: Iterable[list[str]]) -> None:
        """Count one batch, and log the damage that is new.

        Args:
            served: The number of samples in the batch.
            damages: One list for each replaced sample, with the messages about it and about its damaged replacements.

        Raises:
            DamageError: If too many samples have been replaced. The message names the first damaged members.
        """
        self.served += served
        for messages in damages:
            self.replaced += 1
            for message in messages:
                if message not in self._messages:
                    self._messages[message] = None
                    logger.warning("replaced a damaged sample with another one: %s", message)
        if self.replaced > math.ceil(self.max_share * max(self.served, FEW_SERVED)):
            raise DamageError(
                f"{self.replaced} of {self.served} samples were damaged, more than the allowed fraction of "
                f"{self.max_share:g}; `faceloom verify` lists all damage in a dataset or export. The first errors were:\n"
                + "\n".join(f"  {message}" for message in list(self._messages)[:_MAX_QUOTED_MESSAGES])
            )
