"""Explain in a sentence with units why a rule rejected a video, for users who do not know the rules."""

from faceloom.curation.config import CurationConfig
from faceloom.curation.rules.display import find_label
from faceloom.curation.rules.table import find_rule


def name_rule(rule: str, config: CurationConfig | None = None) -> str:
    """Return the short label of a rule. A rule of a user's measure keeps its name, unless ``config`` has that measure."""
    return definition.display.label if (definition := find_rule(rule, config)) else find_label(rule) or rule


def in_words(rule: str, value: float, threshold: float, config: CurationConfig | None = None) -> str:
    """Return the rejection message of a rule, such as ``the video lasts 2.4 s (minimum 2.7 s)``.

    Args:
        config: Needed for the rules of measures that were added to it.

    Raises:
        KeyError: If the rule is unknown.
    """
    if (definition := find_rule(rule, config)) is None:
        raise KeyError(rule)

    # The rule's ``message`` has ``{}`` for the value unless it needs no number. ``at_zero``, if set, replaces it where
    # a message such as "lasts 0 s" would read badly.
    display = definition.display
    if value == 0 and display.at_zero:
        return display.at_zero
    if "{}" not in display.message:
        return display.message
    value_text, threshold_text = _format_value_and_threshold(value, threshold, display.unit)
    return f"{display.message.replace('{}', value_text)} ({'maximum' if definition.at_most else 'minimum'} {threshold_text})"


def _format_value_and_threshold(value: float, threshold: float, unit: str) -> tuple[str, str]:
    """Format both numbers with their unit, in as few decimals as possible.

    There are enough decimals to show the threshold to within 2 %, and to tell the value from the threshold. A value of
    0.005 or more is not shown as 0.
    """
    scale, space = (100, " ") if unit == "%" else (1, "" if unit.startswith("°") or not unit else " ")
    value = value * scale
    threshold = threshold * scale
    for decimals in range(16):
        value_text = f"{value:.{decimals}f}"
        threshold_text = f"{threshold:.{decimals}f}"
        rounds_to_zero = float(value_text) == 0 and abs(value) >= 0.005
        if (
            value_text != threshold_text
            and not rounds_to_zero
            and abs(float(threshold_text) - threshold) <= 0.02 * abs(threshold)
        ):
            break
    return f"{value_text}{space}{unit}", f"{threshold_text}{space}{unit}"
