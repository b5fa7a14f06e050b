"""Describe what became of each second of a video, person by person.

Stretches are stored in the ledger's column ``stretches``.
"""

from dataclasses import dataclass
from typing import Literal

LEFTOVER_REASON = "leftover"
"""The reason for ``unused`` time that fails no filter, but is too short for another sample."""
LIMIT_REASON = "limit"
"""The reason for ``unused`` time that fails no filter, but exceeds the user's limit on the number of samples."""


@dataclass(frozen=True)
class Stretch:
    """A time span ``[t0_s, t1_s)`` of one person with one outcome. Times count from the source's first frame.

    The stretches of one face track do not overlap, and all face tracks together cover the video.

    Attributes:
        lane: The number of the face track within its shot, from 0 and in reading order. It is None where nobody is seen.
        rule: The filter that rejected this time, or the reason why it is unused.
        value: The value that the filter compared with ``threshold``.
        sample: For a ``kept`` stretch, the id of its sample's ledger row. That sample may still have failed later.
        face: The face box (x0, y0, x1, y1), in fractions of the frame size.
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
