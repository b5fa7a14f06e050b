"""Propose new thresholds for ``faceloom calibrate``.

A change is proposed for one of two reasons: noise alone may reach the limit, or another value agrees better with a
person's reviews.
"""

import math
from collections.abc import Callable, Iterator, Mapping, Sequence
from dataclasses import dataclass

import numpy as np

from faceloom.array_types import Floats
from faceloom.audit.thresholds.limits import Limit, rounded
from faceloom.audit.thresholds.reviews import Review
from faceloom.curation.rules.statistics import NOISE_MARGIN

MIN_CORRECTED = 3
"""The minimum net number of reviewed examples that a new threshold must correct."""


@dataclass(frozen=True)
class Proposal:
    """A proposed value for a setting.

    Attributes:
        setting: The dotted name of the setting.
        reason: The explanation for the user, as a clause.
        num_corrected: How many more reviewed examples would be classified as the reviewer wants. It is None if the
            proposal is not based on reviews.
    """

    setting: str
    value: float
    reason: str
    num_corrected: int | None = None

    @property
    def is_supported(self) -> bool:
        """Whether the proposal corrects at least :data:`MIN_CORRECTED` reviewed examples, or is not based on reviews."""
        return self.num_corrected is None or self.num_corrected >= MIN_CORRECTED


def propose_from_noise(limits: Sequence[Limit]) -> Iterator[Proposal]:
    """Yield a higher value for each lower limit that is below ``NOISE_MARGIN`` times the noise of its statistic."""
    for limit in limits:
        noise = limit.noise
        if limit.setting is None or limit.threshold is None or limit.at_most or not noise:
            continue
        min_threshold = rounded(NOISE_MARGIN * noise, math.ceil)
        if limit.threshold < NOISE_MARGIN * noise:
            yield Proposal(
                limit.setting,
                min_threshold,
                f"noise alone gives {noise:g} on a motionless face; the threshold is {NOISE_MARGIN:g} times that",
            )


def propose_from_reviews(
    limits: Sequence[Limit], columns: Mapping[str, Floats], reviews: Mapping[int, Review]
) -> Iterator[Proposal]:
    """Yield a new value for each setting whose change would classify more of the reviewed examples as the reviewer wants.

    Among the values with the fewest errors, the one closest to the current threshold is chosen. The limits of the rule
    ``motion`` are left out, because that rule combines them, so that an example can miss one and still pass.

    Args:
        columns: The value of each statistic in every row.
        reviews: The reviews of some of these rows, by row index.
    """
    rows = np.array(sorted(reviews), int)
    should_keep = np.array([reviews[row].keep for row in rows.tolist()], bool)
    for setting_limits, sign, badness in group_limits_by_setting(
        limits, {name: column[rows] for name, column in columns.items()}
    ):
        rules = {limit.rule for limit in setting_limits}
        should_reject = np.array([reviews[row].rule in rules for row in rows.tolist()], bool)
        keep_badness, reject_badness = (badness[mask & ~np.isnan(badness)] for mask in (should_keep, should_reject))
        proposal = _propose_best_threshold(setting_limits[0], sign, keep_badness, reject_badness)
        if proposal is not None:
            yield proposal


def group_limits_by_setting(
    limits: Sequence[Limit], columns: Mapping[str, Floats]
) -> Iterator[tuple[list[Limit], float, Floats]]:
    """Group the limits by their setting, for those settings that reviews can change.

    Yields:
        The limits of a setting, a sign, and the *badness* of each row of ``columns``. The sign is 1 for an upper limit
        and -1 for a lower one. The badness is the statistic times the sign, so that larger is always worse. If the
        setting limits several statistics, it is the largest of their badnesses.
    """
    limits_by_setting: dict[str, list[Limit]] = {}
    for limit in limits:
        if limit.setting and limit.rule != "motion" and limit.statistic in columns:
            limits_by_setting.setdefault(limit.setting, []).append(limit)
    for setting_limits in limits_by_setting.values():
        sign = 1.0 if setting_limits[0].at_most else -1.0
        yield (
            setting_limits,
            sign,
            np.fmax.reduce([sign * limit.judged(columns[limit.statistic]) for limit in setting_limits]),
        )


def _propose_best_threshold(limit: Limit, sign: float, keep_badness: Floats, reject_badness: Floats) -> Proposal | None:
    """Propose the threshold that misclassifies the fewest reviewed examples, or return None if none beats the current one.

    Of equally good thresholds, the one closest to the current threshold wins.

    Args:
        sign: 1 for an upper limit, and -1 for a lower one.
        keep_badness: The statistic times ``sign``, for the examples that should be kept.
        reject_badness: The statistic times ``sign``, for the examples that this limit's rule should reject.
    """
    assert limit.setting is not None

    # A rule that is off acts like a threshold that every value passes.
    disabled_threshold = sign * math.inf
    current_threshold = disabled_threshold if limit.threshold is None else limit.threshold

    def count_errors(threshold: float) -> tuple[int, int]:
        """Return how many good examples the threshold rejects, and how many bad examples it passes."""
        return int(np.sum(keep_badness > sign * threshold)), int(np.sum(reject_badness <= sign * threshold))

    # The candidates are the thresholds that just pass a good example or just reject a bad one, and that stay clear of
    # the noise.
    round_looser, round_stricter = (math.ceil, math.floor) if limit.at_most else (math.floor, math.ceil)
    candidates = [rounded(float(sign * value), round_looser) for value in keep_badness]
    candidates += [_round_past(float(sign * value), round_stricter) for value in reject_badness]
    min_threshold = 0.0 if limit.at_most else NOISE_MARGIN * limit.noise
    candidates = [value for value in candidates if value >= min_threshold]

    current_errors = count_errors(current_threshold)

    # Prefer the fewest errors, then the smallest change, and then the more lenient threshold.
    best_threshold = min(
        candidates,
        key=lambda value: (sum(count_errors(value)), abs(value - current_threshold), -sign * value),
        default=None,
    )
    if best_threshold is None or sum(count_errors(best_threshold)) >= sum(current_errors):
        return None
    new_errors = count_errors(best_threshold)
    reason = f"would reject {new_errors[0]} of {len(keep_badness)} good examples (now {current_errors[0]})"
    if len(reject_badness):
        reason += f", and pass {new_errors[1]} of {len(reject_badness)} bad ones (now {current_errors[1]})"
    return Proposal(limit.setting, best_threshold, reason, sum(current_errors) - sum(new_errors))


def _round_past(value: float, round_stricter: Callable[[float], int]) -> float:
    """Round a value to three significant digits with ``math.floor`` or ``math.ceil``, so that the result differs from it.

    A threshold that equals an example's value would still pass that example. Zero is the exception, and is returned
    unchanged.
    """
    rounded_value = rounded(value, round_stricter)

    # If rounding changes nothing, move the value by 0.2 % in the strict direction, and round it again.
    return (
        rounded_value
        if rounded_value != value
        else rounded(value + 2e-3 * abs(value) * (1 if round_stricter is math.ceil else -1), round_stricter)
    )
