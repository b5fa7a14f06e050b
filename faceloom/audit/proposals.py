"""Proposes limits only for a reason: noise that reaches a limit, or clips that a person wants decided otherwise."""

import math
from collections.abc import Callable, Iterator, Mapping, Sequence
from dataclasses import dataclass

import numpy as np
import numpy.typing as npt

from faceloom.audit.limits import Limit, rounded
from faceloom.audit.reviews import Review
from faceloom.curation.rules.statistics import NOISE_MARGIN

Values = npt.NDArray[np.float64]

LEAST_CORRECTED = 3
"""A limit is not moved for fewer reviewed clips than this."""


@dataclass(frozen=True)
class Proposal:
    """A new value for ``setting``, and the reason as half a sentence.

    ``corrects`` is how many more of the reviewed clips it decides as asked for, None if the reason is another.
    """

    setting: str
    value: float
    reason: str
    corrects: int | None = None

    @property
    def is_supported(self) -> bool:
        """Whether more than a stray verdict or two speak for it."""
        return self.corrects is None or self.corrects >= LEAST_CORRECTED


def against_noise(limits: Sequence[Limit]) -> Iterator[Proposal]:
    """Higher values for those lower limits that noise alone may reach."""
    for limit in limits:
        noise = limit.noise
        if limit.setting is None or limit.threshold is None or limit.at_most or not noise:
            continue
        least = rounded(NOISE_MARGIN * noise, math.ceil)
        if limit.threshold < NOISE_MARGIN * noise:
            yield Proposal(
                limit.setting,
                least,
                f"noise alone moves a still face by {noise:g}; the limit is {NOISE_MARGIN:g} times that",
            )


def from_reviews(
    limits: Sequence[Limit], columns: Mapping[str, Values], reviews: Mapping[int, Review]
) -> Iterator[Proposal]:
    """The smallest change of each limit that decides more of the reviewed clips as the reviews ask for.

    ``columns`` are the statistics of all rows, of which ``reviews`` has some. The limits of the rule ``motion`` are left out,
    because a clip passes if it reaches any of them.
    """
    rows = np.array(sorted(reviews), int)
    keep = np.array([reviews[row].keep for row in rows.tolist()], bool)
    for own, sign, worst in _group_limits_by_setting(limits, {name: column[rows] for name, column in columns.items()}):
        rules = {limit.rule for limit in own}
        meant = np.array([reviews[row].rule in rules for row in rows.tolist()], bool)
        wanted, unwanted = (worst[chosen & ~np.isnan(worst)] for chosen in (keep, meant))
        proposal = _smallest_change(own[0], sign, wanted, unwanted)
        if proposal is not None:
            yield proposal


def _group_limits_by_setting(
    limits: Sequence[Limit], columns: Mapping[str, Values]
) -> Iterator[tuple[list[Limit], float, Values]]:
    """For each setting that reviews can move: its limits, a sign, and the value of each row times that sign.

    So larger is worse, also for a lower limit. If a setting limits several statistics, the worst one decides.
    """
    settings: dict[str, list[Limit]] = {}
    for limit in limits:
        if limit.setting and limit.rule != "motion" and limit.statistic in columns:
            settings.setdefault(limit.setting, []).append(limit)
    for own in settings.values():
        sign = 1.0 if own[0].at_most else -1.0
        yield own, sign, np.fmax.reduce([sign * limit.judged(columns[limit.statistic]) for limit in own])


def _smallest_change(limit: Limit, sign: float, wanted: Values, unwanted: Values) -> Proposal | None:
    """A limit that rejects fewer of the ``wanted``, or more of the ``unwanted``, than it does now; None if there is none."""
    assert limit.setting is not None
    off = sign * math.inf
    now_at = off if limit.threshold is None else limit.threshold

    def errors(threshold: float) -> tuple[int, int]:
        return int(np.sum(wanted > sign * threshold)), int(np.sum(unwanted <= sign * threshold))

    outward, inward = (math.ceil, math.floor) if limit.at_most else (math.floor, math.ceil)
    values = [rounded(float(sign * value), outward) for value in wanted]
    values += [_beyond(float(sign * value), inward) for value in unwanted]
    noise = 0.0 if limit.at_most else NOISE_MARGIN * limit.noise
    values = [value for value in values if value >= noise]
    now = errors(now_at)
    best = min(values, key=lambda value: (sum(errors(value)), abs(value - now_at), -sign * value), default=None)
    if best is None or sum(errors(best)) >= sum(now):
        return None
    then = errors(best)
    reason = f"would reject {then[0]} of {len(wanted)} reviewed clips to keep (now {now[0]})"
    if len(unwanted):
        reason += f", and let {then[1]} of {len(unwanted)} pass that it should reject (now {now[1]})"
    return Proposal(limit.setting, best, reason, sum(now) - sum(then))


def _beyond(value: float, inward: Callable[[float], int]) -> float:
    """A round number on the stricter side of ``value``, and not equal to it."""
    found = rounded(value, inward)
    return found if found != value else rounded(value + 2e-3 * abs(value) * (1 if inward is math.ceil else -1), inward)
