"""Why a rule rejected a clip, as a sentence with units: for people who do not know the table of rules."""

from faceloom.curation.config import CurationConfig
from faceloom.curation.rules._telling import find_label
from faceloom.curation.rules.table import find_rule


def name_rule(rule: str, config: CurationConfig | None = None) -> str:
    """Its label. A user's own rule keeps its name, unless ``config`` has its measure."""
    return found.told.label if (found := find_rule(rule, config)) else find_label(rule) or rule


def in_words(rule: str, value: float, threshold: float, config: CurationConfig | None = None) -> str:
    """The reason in words: ``too_short, 2.367, 2.667`` → ``lasts 2.4 s (minimum 2.7 s)``.

    The rule of an added measure needs the ``config`` that has it.
    """
    if (found := find_rule(rule, config)) is None:
        raise KeyError(rule)
    told = found.told
    if value == 0 and told.at_zero:
        return told.at_zero
    if "{}" not in told.says:
        return told.says
    shown, limit = _apart(value, threshold, told.unit)
    return f"{told.says.replace('{}', shown)} ({'maximum' if found.at_most else 'minimum'} {limit})"


def _apart(value: float, threshold: float, unit: str) -> tuple[str, str]:
    """Both numbers with their unit, in as few decimals as possible.

    There are enough decimals to show the limit to within 2 %, and to tell the value from the limit and from 0.
    """
    scale, space = (100, " ") if unit == "%" else (1, "" if unit.startswith("°") or not unit else " ")
    value = value * scale
    threshold = threshold * scale
    for decimals in range(16):
        shown = f"{value:.{decimals}f}"
        limit = f"{threshold:.{decimals}f}"
        vanishes = float(shown) == 0 and abs(value) >= 0.005
        if shown != limit and not vanishes and abs(float(limit) - threshold) <= 0.02 * abs(threshold):
            break
    return f"{shown}{space}{unit}", f"{limit}{space}{unit}"
