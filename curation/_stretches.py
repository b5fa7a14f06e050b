"""What became of each second of a clip, person by person: the ledger's column ``stretches``."""

from dataclasses import dataclass
from typing import Literal

LEFTOVER_REASON, LIMIT_REASON = "leftover", "limit"
"""Why time that breaks no rule is ``unused``: it is too short for another window, or the user has limited the samples."""


@dataclass(frozen=True)
class Stretch:
    """The time ``[t0_s, t1_s)`` of one person, counted from the source's first frame.

    ``lane`` numbers the people of a shot from 0, in reading order; it is None where nobody is seen. Stretches of one lane do
    not overlap, and all lanes together cover the clip. A ``kept`` stretch names the ledger row of its ``sample``, which may
    still have failed. ``face`` is x0, y0, x1 and y1 as shares of the frame.
    """

    lane: int | None
    t0_s: float
    t1_s: float
    outcome: Literal["kept", "rejected", "unused"]
    rule: str | None = None
    value: float | None = None
    threshold: float | None = None
    sample: str | None = None
    face: tuple[float, ...] | None = None
