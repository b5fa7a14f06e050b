"""The records that describe what other settings would give: single samples, and totals."""

from collections import Counter
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from typing import NamedTuple


@dataclass(frozen=True)
class PredictedSample:
    """A sample of one person in the time span ``[t0_s, t1_s)``, and what other settings do to it.

    Attributes:
        fate: ``new``, ``same`` or ``gone``, compared with the existing dataset.
        unseen: The measures that have no stored result for the sample, and may still reject it.
        why: The reason why a sample is gone. It is empty if other samples take its place, or if its video was taken
            down.
        dataset: The corpus that the source comes from.
    """

    fate: str
    clip_id: str
    source_key: str
    t0_s: float
    t1_s: float
    lane: int | None
    unseen: tuple[str, ...] = ()
    why: str = ""
    dataset: str = field(kw_only=True)


@dataclass
class ReselectionTotals:
    """The number of samples and their footage, under the recorded settings (``before``) and the new ones (``after``).

    Attributes:
        seconds: All footage that was considered, whether or not it is kept.
        unsure: The number of predicted samples that a measure may still reject, because it has no stored result for them.
        open_s: The footage without a sample whose outcome the analysis cannot predict.
        fates: The number of samples that are ``new``, ``same`` and ``gone``.
        unseen: The number of unsure samples by the name of the measure that is missing.
        instead: The rejected seconds that are now lost for another reason, by that reason in words. Only videos whose
            samples stay the same are counted.
        regained: The seconds that had no sample and now have one, by the reason for which they were lost.
        opened: Likewise for the seconds whose outcome the analysis cannot predict.
        damage: An error message for each block whose analysis could not be used.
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
    regained: Counter[str] = field(default_factory=Counter)
    opened: Counter[str] = field(default_factory=Counter)
    damage: list[str] = field(default_factory=list)

    @property
    def gain_s(self) -> float:
        """The seconds of kept footage that the new settings add. It is negative for a loss."""
        return self.seconds_after - self.seconds_before

    def add(self, other: "ReselectionTotals") -> None:
        """Add the totals of other footage to these, field by field."""
        for name, value in vars(other).items():
            setattr(self, name, getattr(self, name) + value)


class GainEstimate(NamedTuple):
    """The seconds of footage that a change of settings may gain.

    Attributes:
        sure_s: The gain that selecting the windows of some videos again has shown, extrapolated to all videos. It is
            negative for a loss.
        open_s: Further footage that may pass, but lacks the analysis that would tell.
        untried_s: The rejected footage that the new settings are likely to admit, judging by the ledger alone. It is
            set only if too few videos were selected again, and the other two fields are then 0.
        by_reason: The parts of these three, by the reason for which that footage is lost now.
    """

    sure_s: float
    open_s: float
    untried_s: float
    by_reason: Mapping[str, Sequence[float]] = {}

    @property
    def seconds(self) -> tuple[float, float, float]:
        """The three figures for all reasons together."""
        return self.sure_s, self.open_s, self.untried_s
