"""Describes the settings that rules read as controls of the page, with their kind and bounds."""

from collections.abc import Iterable
from typing import Any

from faceloom.config import kind_of
from faceloom.curation.config import CurationConfig, declarations
from faceloom.curation.rules.expressions import read_setting, settings_in
from faceloom.curation.rules.table import Rule


def settings_read(rules: Iterable[Rule]) -> list[str]:
    """The dotted names of the settings that ``rules`` read, in the order of the rules."""
    ordered: dict[str, None] = {}
    for rule in rules:
        ordered |= dict.fromkeys(sorted(settings_in(rule.threshold)) + sorted(settings_in(rule.value)))
    return list(ordered)


def control(path: str, config: CurationConfig) -> dict[str, Any]:
    """How the setting at ``path`` may be set, as :func:`faceloom.config.kind_of` says it, with its value in ``config``."""
    made = {"path": path, "value": read_setting(config, path)}
    for declared in declarations(config):
        for setting, kind in declared.thresholds.items():
            if declared.setting_key(setting) == path:
                return {**kind, **made}
    section, _, name = path.rpartition(".")
    return made | kind_of(type(read_setting(config, section)).model_fields[name])
