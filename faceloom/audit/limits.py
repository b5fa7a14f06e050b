"""The limits that rules set on single statistics, with their thresholds under a configuration."""

import math
from collections.abc import Callable, Iterator
from dataclasses import dataclass

import numpy as np
import numpy.typing as npt

from faceloom.curation.config import CurationConfig
from faceloom.curation.rules.expressions import Applied, Expression, Measured, Setting, evaluate, nodes, statistics_in
from faceloom.curation.rules.statistics import NOISE_MARGIN, STATISTICS
from faceloom.curation.rules.table import Rule, rules_under

_DIGITS = 3
"""Significant digits of a proposed limit."""

Values = npt.NDArray[np.float64]


@dataclass(frozen=True)
class Limit:
    """What a rule currently requires of a single statistic: at least ``threshold``, or at most that with ``at_most``.

    With ``absolute``, the limit is on the absolute value. ``setting`` is the setting that holds the threshold, or None if the
    threshold is computed from other settings. ``threshold`` is None if the rule is off. ``rule`` is the name of the rule.
    """

    statistic: str
    setting: str | None
    threshold: float | None
    at_most: bool
    absolute: bool
    rule: str = ""

    @property
    def noise(self) -> float:
        """How much noise alone moves the statistic; 0 if that is not known."""
        return (STATISTICS[self.statistic].noise or 0.0) if self.statistic in STATISTICS else 0.0

    def judged(self, values: Values) -> Values:
        """The values as the rule compares them."""
        return np.abs(values) if self.absolute else values

    def pass_share(self, values: Values) -> float:
        """Share of ``values[N]``, N > 0, that pass."""
        if self.threshold is None:
            return 1.0
        judged = self.judged(values)
        return float(np.mean(judged <= self.threshold if self.at_most else judged >= self.threshold))

    def cut(self, values: Values, quantile: float) -> float | None:
        """The threshold that rejects the lowest ``quantile`` of ``values[N]``; an upper limit, the highest ``quantile / 10``.

        A lower limit is at least ``NOISE_MARGIN`` times the noise. None if the values hardly differ, because then no
        quantile means anything, and None if the rule is off.
        """
        if self.threshold is None:
            return None
        judged = self.judged(values)
        low, high = np.percentile(judged, [1, 99])
        if low == high:
            return None
        if self.at_most:
            return rounded(float(np.quantile(judged, 1 - quantile / 10)), math.ceil)
        return rounded(max(float(np.quantile(judged, quantile)), NOISE_MARGIN * self.noise), math.floor)


def limits_under(config: CurationConfig) -> Iterator[Limit]:
    """Every limit that a rule sets on a single statistic, in the order of the rules."""
    for rule in rules_under(config):
        yield from _limits_of(rule, config)


def _limits_of(rule: Rule, config: CurationConfig) -> Iterator[Limit]:
    value = rule.value
    absolute = False
    if isinstance(value, Applied) and value.operation == "abs":
        (value,) = value.operands
        absolute = True
    if isinstance(value, Measured):
        if not statistics_in(rule.threshold):
            setting = rule.threshold.path if isinstance(rule.threshold, Setting) else None
            yield Limit(value.name, setting, _threshold(rule.threshold, config), rule.at_most, absolute, rule.name)
        return
    for node in nodes(value):
        # The rule requires enough of ``statistic / setting``, so the setting is a lower limit on that statistic.
        ratio = _ratio(node)
        if ratio is not None and not rule.at_most:
            statistic, path = ratio
            yield Limit(statistic, path, _threshold(Setting(path), config), False, False, rule.name)


def _threshold(expression: Expression, config: CurationConfig) -> float | None:
    threshold = float(evaluate(expression, {}, config))
    return None if math.isnan(threshold) else threshold


def _ratio(node: Expression) -> tuple[str, str] | None:
    """Statistic and setting, if the node is ``statistic / setting``."""
    match node:
        case Applied("/", (Measured(name), Setting(path))):
            return name, path
    return None


def rounded(value: float, towards: Callable[[float], int]) -> float:
    """The value rounded to three significant digits, ``towards`` what ``math.floor`` or ``math.ceil`` says."""
    if value == 0:
        return 0.0
    unit = 10.0 ** (math.floor(math.log10(abs(value))) - _DIGITS + 1)
    # Formatted as well, because the multiplication can add digits.
    return float(f"{towards(round(value / unit, 6)) * unit:.{_DIGITS + 3}g}")
