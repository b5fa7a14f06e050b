"""Extract the limits on single statistics from the rules, so that they can be calibrated.

A rule compares two expressions, which may involve several statistics and settings. A *limit* is the simple case within
it: a minimum or maximum for one statistic.

An expression is a tree. ``StatisticRef`` is a leaf for a statistic, ``Setting`` is a leaf for a setting, and ``Operation`` is
an operation on other expressions. A setting that is switched off evaluates to NaN.
"""

import math
from collections.abc import Callable, Iterator
from dataclasses import dataclass

import numpy as np

from faceloom.array_types import Floats
from faceloom.curation.config import CurationConfig
from faceloom.curation.rules.expressions import (
    Expression,
    Operation,
    Setting,
    StatisticRef,
    evaluate,
    nodes,
    statistics_in,
)
from faceloom.curation.rules.statistics import NOISE_MARGIN, STATISTICS
from faceloom.curation.rules.table import Rule, list_rules

_SIGNIFICANT_DIGITS = 3
"""The number of significant digits of a proposed threshold."""


@dataclass(frozen=True)
class Limit:
    """The minimum or maximum that a rule currently sets for one statistic.

    Attributes:
        setting: The dotted name of the setting that holds the threshold, or None if the threshold is not simply one
            setting.
        threshold: The current threshold, or None if the rule is off.
        at_most: Whether the threshold is a maximum. Otherwise it is a minimum.
        absolute: Whether the limit applies to the statistic's absolute value.
        rule: The name of the rule.
    """

    statistic: str
    setting: str | None
    threshold: float | None
    at_most: bool
    absolute: bool
    rule: str = ""

    @property
    def noise(self) -> float:
        """How much noise alone moves the statistic on a motionless face, or 0 if that is unknown."""
        return (STATISTICS[self.statistic].noise or 0.0) if self.statistic in STATISTICS else 0.0

    def judged(self, values: Floats) -> Floats:
        """Return the values as the rule compares them, which is their magnitude if the limit is ``absolute``."""
        return np.abs(values) if self.absolute else values

    def pass_share(self, values: Floats) -> float:
        """Return the fraction of the values that pass. There must be at least one value."""
        if self.threshold is None:
            return 1.0
        compared_values = self.judged(values)
        return float(np.mean(compared_values <= self.threshold if self.at_most else compared_values >= self.threshold))

    def propose_cutoff(self, values: Floats, quantile: float) -> float | None:
        """Return a threshold that rejects a given fraction of the values.

        A lower limit rejects the lowest ``quantile`` of them, but is at least ``NOISE_MARGIN`` times the noise, before
        rounding. An upper limit rejects the highest ``quantile / 10``.

        Returns:
            The threshold, rounded towards the lenient side. None if the rule is off, or if the values hardly differ,
            because no quantile is meaningful then.
        """
        if self.threshold is None:
            return None
        compared_values = self.judged(values)
        p1, p99 = np.percentile(compared_values, [1, 99])
        if p1 == p99:
            return None
        if self.at_most:
            return rounded(float(np.quantile(compared_values, 1 - quantile / 10)), math.ceil)
        return rounded(max(float(np.quantile(compared_values, quantile)), NOISE_MARGIN * self.noise), math.floor)


def limits_under(config: CurationConfig) -> Iterator[Limit]:
    """Yield every limit that the rules of ``config`` set on a single statistic, in the order of the rules."""
    for rule in list_rules(config):
        yield from _iter_rule_limits(rule, config)


def _iter_rule_limits(rule: Rule, config: CurationConfig) -> Iterator[Limit]:
    """Yield the limits within one rule.

    A rule that compares a statistic with a fixed threshold has one. A rule that sets a minimum for an expression has
    one for each term of the form ``statistic / setting``.
    """
    value = rule.value
    is_absolute = False
    if isinstance(value, Operation) and value.operation == "abs":
        (value,) = value.operands
        is_absolute = True
    if isinstance(value, StatisticRef):
        if not statistics_in(rule.threshold):
            setting = rule.threshold.path if isinstance(rule.threshold, Setting) else None
            yield Limit(
                value.name, setting, _evaluate_threshold(rule.threshold, config), rule.at_most, is_absolute, rule.name
            )
        return

    for node in nodes(value):
        # The rule sets a minimum for `statistic / setting`, so the setting is a lower limit on that statistic.
        ratio = _match_ratio(node)
        if ratio is not None and not rule.at_most:
            statistic, path = ratio
            yield Limit(statistic, path, _evaluate_threshold(Setting(path), config), False, False, rule.name)


def _evaluate_threshold(expression: Expression, config: CurationConfig) -> float | None:
    """Return the value of a threshold that depends on no statistic, or None if it is switched off."""
    threshold = float(evaluate(expression, {}, config))
    return None if math.isnan(threshold) else threshold


def _match_ratio(node: Expression) -> tuple[str, str] | None:
    """Return the names of the statistic and the setting if the expression is ``statistic / setting``, or else None."""
    match node:
        case Operation("/", (StatisticRef(name), Setting(path))):
            return name, path
    return None


def rounded(value: float, towards: Callable[[float], int]) -> float:
    """Round a value to three significant digits, in a given direction.

    Args:
        towards: ``math.floor`` to round down, or ``math.ceil`` to round up.
    """
    if value == 0:
        return 0.0

    # This is the place value of the last digit that is kept. The quotient is first rounded to six decimals, so that a
    # floating-point error does not move an exact value by a whole unit.
    unit = 10.0 ** (math.floor(math.log10(abs(value))) - _SIGNIFICANT_DIGITS + 1)
    # Format the result as well, because the multiplication can add spurious digits.
    return float(f"{towards(round(value / unit, 6)) * unit:.{_SIGNIFICANT_DIGITS + 3}g}")
