"""What other settings would give: the records, and how they add up."""

from collections import Counter
from dataclasses import dataclass, field


@dataclass(frozen=True)
class PredictedSample:
    """A sample of the time ``[t0_s, t1_s)`` of one person, which is ``new``, the ``same`` as now, or ``gone``.

    ``unseen`` names the measures that would still have to see it, and may reject it. ``why`` is the reason for one that is
    gone, unless other samples take its place.
    """

    fate: str
    clip_id: str
    source_key: str
    t0_s: float
    t1_s: float
    lane: int | None
    unseen: tuple[str, ...] = ()
    why: str = ""


@dataclass
class ReselectionTotals:
    """The samples and the seconds of footage in them, ``before`` and ``after``, of ``seconds`` of footage.

    Of the samples after, ``unsure`` have not been seen by the measures in ``unseen``. ``open_s`` is the footage without a
    sample about which the analysis says too little. ``damage`` has a message for each block that could not be trusted.
    ``instead`` has the lost seconds that get another reason, by its words, in the clips whose samples stay the same.
    """

    seconds: float = 0.0
    samples_before: int = 0
    samples_after: int = 0
    seconds_before: float = 0.0
    seconds_after: float = 0.0
    unsure: int = 0
    open_s: float = 0.0
    fates: Counter[str] = field(default_factory=Counter)
    unseen: Counter[str] = field(default_factory=Counter)
    instead: Counter[str] = field(default_factory=Counter)
    damage: list[str] = field(default_factory=list)

    @property
    def gain_s(self) -> float:
        """Below 0 for a loss."""
        return self.seconds_after - self.seconds_before

    def add(self, other: "ReselectionTotals") -> None:
        """Count ``other`` footage, too."""
        for name, value in vars(other).items():
            setattr(self, name, getattr(self, name) + value)
