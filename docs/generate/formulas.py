"""The expressions of the rule table as text."""

from faceloom.curation.rules.expressions import (
    Choice,
    Constant,
    Expression,
    LessThan,
    Operation,
    Setting,
    StatisticRef,
    Where,
)

_SIGNS = {"+": "+", "-": "−", "*": "·", "/": "/"}
_FUNCTIONS = {"abs": "abs", "minimum": "min", "maximum": "max"}


def formula(node: Expression | LessThan) -> str:
    """Markdown, with statistics and settings as code. Raises ``TypeError`` for an unknown kind of node."""
    match node:
        case Constant(value):
            return f"{value:g}".replace("-", "−")
        case StatisticRef(name) | Setting(name):
            return f"`{name}`"
        case LessThan(low, high):
            return f"{formula(low)} < {formula(high)}"
        case Where(asks, then, otherwise):
            return f"({formula(then)} if {formula(asks)}, else {formula(otherwise)})"
        case Choice(path, options):
            return "(" + "; ".join(f"with `{path}={word}`, {formula(each)}" for word, each in options) + ")"
        case Operation(operation, operands) if operation in _SIGNS:
            return f" {_SIGNS[operation]} ".join(_operand(each, operation, at) for at, each in enumerate(operands))
        case Operation(operation, _):
            return f"{_FUNCTIONS[operation]}({', '.join(map(formula, _arguments(node)))})"
    raise TypeError(f"no formula for {node!r}")


def _operand(node: Expression, of: str, position: int) -> str:
    """In brackets where the usual precedence would read it otherwise."""
    if not (isinstance(node, Operation) and node.operation in _SIGNS):
        return formula(node)
    rank, outer = (operation in "*/" for operation in (node.operation, of))
    return f"({formula(node)})" if rank < outer or (rank == outer and position) else formula(node)


def _arguments(node: Operation) -> list[Expression]:
    """``max(max(a, b), c)`` has the arguments a, b and c."""
    found: list[Expression] = []
    for each in node.operands:
        found += _arguments(each) if isinstance(each, Operation) and each.operation == node.operation else [each]
    return found
