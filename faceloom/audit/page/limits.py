"""Split rules (filters) into limits on single statistics, which the audit page draws as lines in their histograms.

A rule may restrict several statistics at once, each with its own threshold (as ``motion`` does), or with a threshold
that a setting scales. Each such part is rewritten as "this statistic is at least, or at most, that threshold". The
module also formats expressions as readable formulas.

A rule's value and threshold are expression trees. ``Measured`` is a statistic of a clip, ``Setting`` a number from the
configuration, and ``Applied`` an arithmetic operation. ``Choice`` picks an option by the value of a string setting.
``Where`` picks ``then`` if ``condition.low < condition.high``, and ``otherwise`` if not.
"""

from collections.abc import Iterable, Iterator
from dataclasses import dataclass

from faceloom.curation.rules.expressions import (
    Applied,
    Choice,
    Constant,
    Expression,
    Measured,
    Setting,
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
        case Applied("minimum" | "maximum", operands):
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
        case Applied("/", (dividend, divisor)) if not statistics_in(divisor):
            # Comparing x / d with t is the same as comparing x with t * d, for a positive d.
            scaled_threshold = divisor if threshold == Constant(1.0) else threshold * divisor
            yield from _iter_limits(rule, dividend, scaled_threshold, at_most)


def describe(expression: Expression) -> str:
    """Format an expression as a readable formula, such as ``face_height_px / (480 / crop.max_upscale)``."""
    match expression:
        case Constant(value):
            return f"{value:g}"
        case Measured(name):
            return name
        case Setting(path):
            return path
        case Choice(path, options):
            return "; ".join(f"{describe(option)} if {path} is {word}" for word, option in options)
        case Where(condition, then, otherwise):
            condition_text = f"{describe(condition.low)} < {describe(condition.high)}"
            return f"{describe(then)} if {condition_text} else {describe(otherwise)}"
        case Applied("abs", (operand,)):
            return f"|{describe(operand)}|"
        case Applied("minimum" | "maximum" as name, _):
            return f"{name[:3]}({', '.join(map(describe, _flatten_operands(expression, name)))})"
        case Applied("fmin", operands):
            return describe(Applied("minimum", operands))
        case Applied(sign, operands):
            return f" {sign} ".join(
                f"({describe(operand)})" if _needs_parentheses(operand) else describe(operand) for operand in operands
            )
    raise TypeError(f"{expression!r} is not an expression")


def _flatten_operands(expression: Expression, name: str) -> Iterator[Expression]:
    """Yield the operands of nested applications of the operation ``name``, such as a, b and c for ``min(min(a, b), c)``."""
    match expression:
        case Applied(operation, operands) if operation == name:
            for operand in operands:
                yield from _flatten_operands(operand, name)
        case _:
            yield expression


def _needs_parentheses(expression: Expression) -> bool:
    """Return whether an expression needs parentheses as an operand, because it is arithmetic or conditional."""
    match expression:
        case Applied(operation, _):
            return operation in {"+", "-", "*", "/"}
        case Where() | Choice():
            return True
    return False
