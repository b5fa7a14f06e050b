"""What selection makes of a clip: the windows that become samples, or the rule that cost it."""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field, replace

from faceloom.curation._analyse.lanes import AnalysedLane
from faceloom.curation._analyse.sampling import Sampling
from faceloom.curation._select.candidates import Candidate
from faceloom.curation._select.measures import UnmeasuredSpan
from faceloom.curation._stretches import Stretch
from faceloom.curation.manifest.clips import Clip
from faceloom.curation.rules.outcome import Rejected
from faceloom.shards._side_tables.signatures import Signature


@dataclass(frozen=True)
class ChosenWindow:
    """A ``window`` of a ``lane``, with all statistics of its ledger row, which is that of ``clip``.

    If every second was tried, ``track`` is the id of the lane's first sample. ``unseen`` names the measures whose result
    was only guessed, which never happens with the footage at hand.
    """

    clip: Clip
    lane: AnalysedLane
    window: Candidate
    signature: Signature | None
    track: str | None = None
    unseen: frozenset[str] = frozenset()


@dataclass(frozen=True)
class WindowSelection:
    """The ``chosen`` windows of a clip; if there are none, the rule that ``rejected`` it.

    ``statistics`` are those of the clip's own ledger row. They come from ``lane`` and ``window``, as far as there are any.
    """

    statistics: Mapping[str, float] = field(default_factory=dict)
    rejected: Rejected | None = None
    lane: AnalysedLane | None = None
    window: Candidate | None = None
    chosen: Sequence[ChosenWindow] = ()
    stretches: list[Stretch] | None = None
    """What became of each second, if every one was tried."""
    several: bool = False
    """Whether the clip may show several people, side by side or in turn."""
    leap_marks: list[float] | None = None
    unseen: Sequence[UnmeasuredSpan] = ()
    tried_cuts: Mapping[str, str | None] = field(default_factory=dict)
    """For each cut of a reviewer, why it was refused; None if it was made."""


def narrow_clip_to_window(clip: Clip, window: Candidate, sampling: Sampling, zero_s: float) -> Clip:
    """``clip`` with the span of a ``window`` of ``sampling``. The source's first frame is shown at ``zero_s``."""
    times_s = sampling.times_s - zero_s
    t0_s = round(float(times_s[window.start]), 6)
    last_s = float(times_s[window.stop - 1])
    return replace(clip, t0_s=t0_s, t1_s=round(last_s + 1 / sampling.fps, 6))
