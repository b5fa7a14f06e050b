"""Format the expressions of rules (filters) as readable formulas.

A rule's value and threshold are expression trees. ``Measured`` is a statistic of a clip, ``Setting`` a number from the
configuration, and ``Applied`` an arithmetic operation. ``Choice`` picks an option by the value of a string setting.
``Where`` picks ``then`` if ``condition.low < condition.high``, and ``otherwise`` if not.
"""

from collections.abc import Iterator

from faceloom.curation.rules.expressions import (
    Applied,
    Choice,
    Constant,
    Expression,
    Measured,
    Setting,
    Where,
)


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
