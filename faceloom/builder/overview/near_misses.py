"""Score how close samples came to being rejected, and how close rejected footage came to passing.

A rule compares its ``value`` with its ``threshold``. Both are expressions of settings and of statistics, which are
columns of the ledger. The threshold is a maximum if ``at_most`` is set, and otherwise a minimum.
"""

from collections.abc import Mapping
from dataclasses import dataclass

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc
from numpy.typing import NDArray

from faceloom.array_types import Floats
from faceloom.curation.accounting.words import label_outcome
from faceloom.curation.config import CurationConfig
from faceloom.curation.rules.expressions import evaluate, statistics_in
from faceloom.curation.rules.table import Rule, list_rules

# These rules are not scored, because a shot that is just long enough is no worse than a long one.
_LENGTH_RULES = [
    "too_short",
    "no_face",
    "second_face",
    "face_lost",
    "shot_too_short",
    "second_face_in_shot",
    "no_window",
]
# These are not scored either, because the search for a crop goes up to their limits on purpose.
_FRAMING_RULES = ["upscale", "padding", "head_cut_off", "off_centre"]
_MIN_REPORTED_PROXIMITY = 0.5
"""A sample is reported as close to a threshold if its margin is at most half of the dataset's median margin."""
_MAX_REPORTED_MARGIN = 0.5
"""Its margin must also be at most this fraction of the threshold, because in good footage even half of the median
margin is wide. A threshold of 0 gives no such scale.
"""


def get_rule_statistics(config: CurationConfig) -> set[str]:
    """Return the names of the ledger columns that :meth:`LimitProximity.from_statistics` needs."""
    return {
        name
        for rule in _list_scored_rules(config)
        for expression in (rule.value, rule.threshold)
        for name in statistics_in(expression)
    }


@dataclass(frozen=True)
class LimitProximity:
    """For each sample, the rule whose threshold it comes closest to. All arrays are ``[N]``.

    Attributes:
        share: The proximity, which is 0 at the dataset's median and anything safer, and 1 at the threshold.
        rule: The index of the rule in :func:`_list_scored_rules`. Like the next two, it is meaningless if ``share`` is 0.
        value: The sample's value under that rule.
        threshold: The rule's threshold for the sample.
    """

    config: CurationConfig
    share: Floats
    rule: NDArray[np.int16]
    value: Floats
    threshold: Floats

    @classmethod
    def from_statistics(
        cls, statistics: Mapping[str, Floats], samples: int, config: CurationConfig
    ) -> "LimitProximity":
        """Find each sample's closest rule, measuring each margin relative to the dataset's median margin.

        Args:
            statistics: The values ``[N]`` of each statistic, with NaN where it was not measured.
            samples: The number of samples, N.
        """
        nearest = cls(config, np.zeros(samples), np.zeros(samples, np.int16), np.zeros(samples), np.zeros(samples))
        for rule_index, rule in enumerate(_list_scored_rules(config)):
            value, threshold = (
                np.broadcast_to(evaluate(expression, statistics, config), samples)
                for expression in (rule.value, rule.threshold)
            )

            # The margin is positive on the passing side. A rule that was never measured, or whose median margin is not
            # positive, has no scale and is skipped.
            margin = threshold - value if rule.at_most else value - threshold
            finite_margins = margin[np.isfinite(margin)]
            if not len(finite_margins) or (median_margin := np.median(finite_margins)) <= 0:
                continue

            # A sample beyond the threshold is capped at 1. NaN compares as false, so an unmeasured sample keeps its
            # earlier rule.
            proximity = np.minimum(1 - margin / median_margin, 1)
            is_nearer = proximity > nearest.share
            nearest.rule[is_nearer] = rule_index
            nearest.share[is_nearer] = proximity[is_nearer]
            nearest.value[is_nearer] = value[is_nearer]
            nearest.threshold[is_nearer] = threshold[is_nearer]
        return nearest

    def describe_sample(self, row: int) -> tuple[str, str] | None:
        """Return a label for the rule that a sample nearly failed, and a phrase with its value and the threshold.

        Returns None if the sample is not close to any threshold.
        """
        max_margin = _MAX_REPORTED_MARGIN * abs(self.threshold[row]) or np.inf
        is_far = self.share[row] < 1 and abs(self.value[row] - self.threshold[row]) > max_margin
        if self.share[row] < _MIN_REPORTED_PROXIMITY or is_far:
            return None
        rule = _list_scored_rules(self.config)[self.rule[row]]
        value = f"{self.value[row]:.3g}"
        limit = f"{self.threshold[row]:.3g}"
        side = "above" if rule.at_most else "below"
        comparison = f"at its threshold, {limit}" if value == limit else f"{value}, rejected {side} {limit}"

        # Name the statistic only if the rule reads exactly one, which `min` takes out of the set.
        statistic_names = statistics_in(rule.value)
        return label_outcome("rejected", rule.name, self.config), f"{min(statistic_names)} is {comparison}" if len(
            statistic_names
        ) == 1 else comparison


def score_near_misses(stretches: pa.Table) -> Floats:
    """Score each rejected stretch by the ratio of the smaller to the larger of its value and threshold, ``[N]``.

    The score is near 1 if the stretch only just failed its rule. It is 0 for rules about length, and for missing values.
    """
    value, threshold = (np.abs(np.asarray(stretches[name], np.float64)) for name in ("value", "threshold"))
    with np.errstate(invalid="ignore"):
        ratio = np.nan_to_num(np.minimum(value, threshold) / np.maximum(value, threshold))
    return np.where(np.asarray(pc.is_in(stretches["rule"], pa.array(_LENGTH_RULES))), 0, ratio)


def _list_scored_rules(config: CurationConfig) -> list[Rule]:
    """Return the rules whose proximity is meaningful under a configuration."""
    # A minimum sharpness of 0 and a maximum occluded fraction of 1 reject nothing, so these rules are then off.
    ignored_rules = [] if config.quality.min_sharpness else ["blurred"]
    ignored_rules += [] if config.occlusion.max_occluded_share < 1 else ["occluded"]
    return [rule for rule in list_rules(config) if rule.name not in _LENGTH_RULES + _FRAMING_RULES + ignored_rules]
