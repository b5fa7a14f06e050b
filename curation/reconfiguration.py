"""Load the settings with which ``what-if`` and ``apply`` judge an existing dataset again."""

import difflib
import math
from collections.abc import Mapping, Sequence
from typing import Any

from faceloom.config import leaves, load, values
from faceloom.curation.config import CurationConfig, attach_measures, declarations, keep_weight_versions, own_measures
from faceloom.curation.stored_settings import select_former_defaults
from faceloom.errors import UserError


def reconfigured(was: CurationConfig, source: str | None, overrides: Sequence[str]) -> CurationConfig:
    """Return the configuration for evaluating an existing dataset with other settings.

    The dataset's measures are kept. Only their declarations are needed, not their code.

    Args:
        was: The configuration with which the dataset was curated.
        source: A YAML file or packaged config to start from, or None to start from ``was``.
        overrides: Changes in the format of ``--set``.

    Raises:
        UserError: If a setting is unknown or invalid, or if one of the dataset's measures is switched off.
    """
    # If `source` omits a setting, use the dataset's value for the flow and the face tokens (which the hardware may have
    # chosen), for the measures, and wherever the dataset has a former default. Otherwise these would look like
    # changes that the user has asked for.
    kept_settings = {"flow": values(was.flow), "face": values(was.face), "measures": was.measures}
    config = load(CurationConfig, source, overrides, base=was, defaults=[select_former_defaults(was), kept_settings])
    recorded_settings = leaves(was.measures, "measures.")
    new_settings = leaves(config.measures, "measures.")
    for key in new_settings.keys() - recorded_settings.keys():
        nearest_keys = difflib.get_close_matches(key, recorded_settings, n=1, cutoff=0.0)
        hint = (
            f"the nearest is {nearest_keys[0]}"
            if nearest_keys
            else "to run a measure on a finished dataset, see: faceloom measure"
        )
        raise UserError(f"{key}: this is not a setting that the dataset was curated with; {hint}")

    # Without a measure's code, its settings have not been validated. The declaration has the bounds of each threshold.
    for declaration in declarations(was):
        if declaration.name not in config.measures:
            raise UserError(
                f"measures.{declaration.name}: only a new run can turn this measure off; for an existing dataset, "
                "loosen its thresholds"
            )
        for setting, kind in declaration.thresholds.items():
            _check_threshold(
                declaration.setting_key(setting), new_settings.get(declaration.setting_key(setting), "nothing"), kind
            )
    return attach_measures(keep_weight_versions(config, was.weights), config.measures, own_measures(was))


def _check_threshold(key: str, value: Any, constraints: Mapping[str, Any]) -> None:
    """Raise :class:`UserError` unless ``value`` is a number within the bounds of the setting ``key``.

    Args:
        constraints: The result of :func:`faceloom.config.kind_of`. The bounds ``least`` and ``most`` are inclusive,
            ``above`` and ``below`` are exclusive, and ``optional`` also allows None.
    """
    if value is None and constraints.get("optional"):
        return
    minimum = constraints.get("least", -math.inf)
    maximum = constraints.get("most", math.inf)
    above = constraints.get("above", -math.inf)
    below = constraints.get("below", math.inf)
    if type(value) not in (int, float) or not (minimum <= value <= maximum and above < value < below):
        bound_labels = {"least": "at least", "above": "above", "most": "at most", "below": "below"}
        bounds = "".join(
            f", {label} {constraints[name]:g}" for name, label in bound_labels.items() if name in constraints
        )
        raise UserError(f"{key}: must be a number{bounds} (got {value!r})")
