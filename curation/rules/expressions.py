"""Represent arithmetic on statistics and settings as data, so that each rule is defined only once.

The same definition serves a worker that judges one video, and a re-evaluation of the whole ledger, which has one column
per statistic.

An expression is a small immutable tree that is written with operators: ``abs(statistic("pitch_median_deg")) / 2``.
:func:`evaluate` takes either the floats of one video or the columns of a ledger, and gives bit-identical results for
both.

NaN means "not measured". Everything that is computed from NaN is NaN, except that ``fmin`` returns its other operand.
"""

# ruff: noqa: ARG002 (all nodes are evaluated with the same arguments)

from collections.abc import Iterator, Mapping
from dataclasses import dataclass
from typing import Any

import numpy as np
import numpy.typing as npt

from faceloom.config import Section
from faceloom.curation.rules.statistics import STATISTICS

Number = float | npt.NDArray[np.float64]
"""A value for one video, or an array with one value per row of a ledger."""

_OPERATIONS: dict[str, np.ufunc] = {
    "+": np.add,
    "-": np.subtract,
    "*": np.multiply,
    "/": np.divide,
    "abs": np.absolute,
    "minimum": np.minimum,
    "maximum": np.maximum,
    "fmin": np.fmin,
}
"""The NumPy function for each operation name."""


class Expression:
    """A node of an expression tree. Create nodes with this module's functions, and combine them with operators."""

    def compute(self, statistics: Mapping[str, Number], settings: Section) -> Any:
        """Compute the node's value. Unlike :func:`evaluate`, this may trigger NumPy's warnings and return a NumPy scalar."""
        raise TypeError(f"{self!r} is not an expression")

    def __add__(self, other: "Expression | float") -> "Expression":
        return Operation("+", (self, _to_expression(other)))

    def __radd__(self, other: float) -> "Expression":
        return Operation("+", (_to_expression(other), self))

    def __sub__(self, other: "Expression | float") -> "Expression":
        return Operation("-", (self, _to_expression(other)))

    def __rsub__(self, other: float) -> "Expression":
        return Operation("-", (_to_expression(other), self))

    def __mul__(self, other: "Expression | float") -> "Expression":
        return Operation("*", (self, _to_expression(other)))

    def __rmul__(self, other: float) -> "Expression":
        return Operation("*", (_to_expression(other), self))

    def __truediv__(self, other: "Expression | float") -> "Expression":
        return Operation("/", (self, _to_expression(other)))

    def __rtruediv__(self, other: float) -> "Expression":
        return Operation("/", (_to_expression(other), self))

    def __abs__(self) -> "Expression":
        return Operation("abs", (self,))

    def __lt__(self, other: "Expression | float") -> "LessThan":
        return LessThan(self, _to_expression(other))

    def __gt__(self, other: "Expression | float") -> "LessThan":
        return LessThan(_to_expression(other), self)


@dataclass(frozen=True)
class Constant(Expression):
    """A number that is the same for every video and configuration."""

    value: float

    def compute(self, statistics: Mapping[str, Number], settings: Section) -> Any:
        """Return the number."""
        return self.value


@dataclass(frozen=True)
class StatisticRef(Expression):
    """A statistic of the video, by name."""

    name: str

    def compute(self, statistics: Mapping[str, Number], settings: Section) -> Any:
        """Look up the statistic, or return NaN if it is missing."""
        return statistics.get(self.name, np.nan)


@dataclass(frozen=True)
class Setting(Expression):
    """A number from the configuration, by its dotted name. A limit that is not set (None) evaluates to NaN."""

    path: str

    def compute(self, statistics: Mapping[str, Number], settings: Section) -> Any:
        """Look up the setting as a float, or return NaN if it is None."""
        setting_value = read_setting(settings, self.path)
        return np.nan if setting_value is None else float(setting_value)


@dataclass(frozen=True)
class Operation(Expression):
    """An arithmetic operation on other expressions. ``operation`` is a key of :data:`_OPERATIONS`."""

    operation: str
    operands: tuple[Expression, ...]

    def compute(self, statistics: Mapping[str, Number], settings: Section) -> Any:
        """Evaluate the operands, and apply the operation to them."""
        return _OPERATIONS[self.operation](*[operand.compute(statistics, settings) for operand in self.operands])


@dataclass(frozen=True)
class LessThan:
    """The condition that ``low`` is less than ``high``, for use in :func:`where`."""

    low: Expression
    high: Expression

    def __bool__(self) -> bool:
        raise TypeError("a comparison of expressions has no value of its own; put it into where()")


@dataclass(frozen=True)
class Where(Expression):
    """A conditional expression. It is NaN if either side of its comparison is NaN.

    Attributes:
        condition: The comparison.
        then: The value if the comparison holds.
        otherwise: The value if it does not.
    """

    condition: LessThan
    then: Expression
    otherwise: Expression

    def compute(self, statistics: Mapping[str, Number], settings: Section) -> Any:
        """Evaluate the comparison and both branches, and select between them element by element."""
        low, high, then, otherwise = (part.compute(statistics, settings) for part in _get_children(self))
        selected = np.where(low < high, then, otherwise)

        # Indexing with ``()`` turns an array without dimensions into a scalar, and leaves any other array as it is.
        return np.where(np.isnan(low) | np.isnan(high), np.nan, selected)[()]


@dataclass(frozen=True)
class Choice(Expression):
    """One of several expressions, selected by a setting whose value is a string.

    Attributes:
        path: The dotted name of the setting.
        options: Pairs of a possible value of the setting and the expression that it selects.
    """

    path: str
    options: tuple[tuple[str, Expression], ...]

    def compute(self, statistics: Mapping[str, Number], settings: Section) -> Any:
        """Evaluate the option that the setting selects."""
        return dict(self.options)[read_setting(settings, self.path)].compute(statistics, settings)


def constant(value: float) -> Expression:
    """Return an expression for a fixed number."""
    return Constant(float(value))


def statistic(name: str) -> Expression:
    """Return an expression that reads the statistic with this name.

    Raises:
        KeyError: If :mod:`faceloom.curation.rules.statistics` has no such statistic.
    """
    return StatisticRef(STATISTICS[name].name)


def setting(path: str) -> Expression:
    """Return an expression that reads a numeric setting by its dotted name, such as ``crop.max_upscale``.

    The name is not checked here, but when a rule is created from the expression.
    """
    return Setting(path)


def minimum(*operands: Expression | float) -> Expression:
    """Return an expression for the smallest of the operands."""
    return _fold_operands("minimum", operands)


def maximum(*operands: Expression | float) -> Expression:
    """Return an expression for the largest of the operands."""
    return _fold_operands("maximum", operands)


def where(condition: LessThan, then: Expression | float, otherwise: Expression | float) -> Expression:
    """Return a conditional expression: ``where(a < b, x, y)`` is x where a is less than b, and y elsewhere.

    It is NaN where a or b is NaN.
    """
    return Where(condition, _to_expression(then), _to_expression(otherwise))


def choice(path: str, **options: Expression | float) -> Expression:
    """Return an expression that selects an option by the value of a setting, as in
    ``choice("motion.mode", any=…, all=…)``.
    """
    return Choice(path, tuple((word, _to_expression(option)) for word, option in options.items()))


def evaluate(expression: Expression, statistics: Mapping[str, Number], settings: Section) -> Number:
    """Compute an expression for one video (from floats), or for every row of a ledger (from float64 arrays of one length).

    A statistic that is missing from ``statistics`` is NaN. The result is an array only if the expression reads a
    statistic that is an array.
    """
    with np.errstate(divide="ignore", invalid="ignore", over="ignore"):
        value = expression.compute(statistics, settings)
    return value if isinstance(value, np.ndarray) else float(value)


def read_setting(settings: Section, path: str) -> Any:
    """Return the value of the setting with the dotted name ``path``.

    Raises:
        AttributeError: If a section has no such setting. A key that is missing from a dictionary gives None instead.
    """
    value: Any = settings
    for name in path.split("."):
        value = value.get(name) if isinstance(value, dict) else getattr(value, name)
    return value


def nodes(expression: Expression) -> Iterator[Expression]:
    """Yield the expression itself, and then every expression inside it, depth first."""
    yield expression
    for part in _get_children(expression):
        yield from nodes(part)


def statistics_in(expression: Expression) -> set[str]:
    """Return the names of the statistics that the expression reads."""
    return {node.name for node in nodes(expression) if isinstance(node, StatisticRef)}


def settings_in(expression: Expression) -> set[str]:
    """Return the dotted names of the settings that the expression reads."""
    return {node.path for node in nodes(expression) if isinstance(node, Setting | Choice)}


def _get_children(expression: Expression) -> tuple[Expression, ...]:
    """Return the direct subexpressions of a node."""
    match expression:
        case Operation(_, operands):
            return operands
        case Where(condition, then, otherwise):
            return condition.low, condition.high, then, otherwise
        case Choice(_, options):
            return tuple(option for _, option in options)
    return ()


def _fold_operands(operation: str, operands: tuple[Expression | float, ...]) -> Expression:
    """Combine the operands from left to right with a binary operation."""
    first, *rest = operands
    result = _to_expression(first)
    for operand in rest:
        result = Operation(operation, (result, _to_expression(operand)))
    return result


def _to_expression(value: Expression | float) -> Expression:
    """Wrap a number in a constant. An expression is returned unchanged."""
    return value if isinstance(value, Expression) else constant(value)
