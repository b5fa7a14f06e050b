"""Split rules into limits on single statistics, so that tests can make up statistics near each threshold."""

from collections.abc import Iterable, Iterator
from dataclasses import dataclass

from faceloom.curation.rules.expressions import (
    Choice,
    Constant,
    Expression,
    Operation,
    Where,
    settings_in,
    statistics_in,
)
from faceloom.curation.rules.table import Rule


@dataclass(frozen=True)
class Limit:
    """A bound that one rule sets on an expression of statistics.

    Attributes:
        rule: The rule's name.
        value: The bounded expression, which reads only statistics.
        threshold: The bound, which reads only settings.
        at_most: Whether the bound is a maximum, rather than a minimum.
    """

    rule: str
    value: Expression
    threshold: Expression
    at_most: bool


def limits(rules: Iterable[Rule]) -> list[Limit]:
    """Return the limits of all rules, in order and without duplicates. Parts that cannot be rewritten as a limit are
    left out.
    """
    all_limits = (
        limit
        for rule in rules
        if not statistics_in(rule.threshold)
        for limit in _iter_limits(rule.name, rule.value, rule.threshold, rule.at_most)
    )
    return list(dict.fromkeys(all_limits))


def _iter_limits(rule: str, value: Expression, threshold: Expression, at_most: bool) -> Iterator[Limit]:
    """Yield the limits that result from comparing ``value`` with ``threshold``, splitting it until it reads no setting."""
    if not statistics_in(value):
        return
    if not settings_in(value):
        yield Limit(rule, value, threshold, at_most)
        return
    match value:
        case Operation("minimum" | "maximum", operands):
            for operand in operands:
                yield from _iter_limits(rule, operand, threshold, at_most)
        case Choice(_, options):
            for _, option in options:
                yield from _iter_limits(rule, option, threshold, at_most)
        case Where(condition, then, otherwise):
            # A statistic, compared with its own threshold, decides which branch applies.
            for low, high, is_maximum in (
                (condition.low, condition.high, False),
                (condition.high, condition.low, True),
            ):
                if statistics_in(low) and not statistics_in(high):
                    yield from _iter_limits(rule, low, high, is_maximum)
            yield from _iter_limits(rule, then, threshold, at_most)
            yield from _iter_limits(rule, otherwise, threshold, at_most)
        case Operation("/", (dividend, divisor)) if not statistics_in(divisor):
            # Comparing x / d with t is the same as comparing x with t * d, for a positive d.
            scaled_threshold = divisor if threshold == Constant(1.0) else threshold * divisor
            yield from _iter_limits(rule, dividend, scaled_threshold, at_most)
