"""Describe the settings that the rules (filters) read, so that the audit page can offer a control for each."""

from collections.abc import Iterable
from typing import Any

from faceloom.config import kind_of
from faceloom.curation.config import CurationConfig, declarations
from faceloom.curation.rules.expressions import read_setting, settings_in
from faceloom.curation.rules.table import Rule


def settings_read(rules: Iterable[Rule]) -> list[str]:
    """Return the dotted names of the settings that ``rules`` read, in the order of the rules and without duplicates."""
    paths: dict[str, None] = {}
    for rule in rules:
        paths |= dict.fromkeys(sorted(settings_in(rule.threshold)) + sorted(settings_in(rule.value)))
    return list(paths)


def control(path: str, config: CurationConfig) -> dict[str, Any]:
    """Describe the setting with the dotted name ``path``.

    The result has its ``path``, its ``value`` in ``config``, and its kind and bounds in the form of
    :func:`faceloom.config.kind_of`: a ``kind`` such as ``number`` or ``switch``, any inclusive bounds as ``least`` and
    ``most``, and any exclusive ones as ``above`` and ``below``.
    """
    entry = {"path": path, "value": read_setting(config, path)}

    # The thresholds of a measure (a plug-in that scores windows) are described by its declaration.
    for declaration in declarations(config):
        for setting, kind in declaration.thresholds.items():
            if declaration.setting_key(setting) == path:
                return {**kind, **entry}
    section, _, name = path.rpartition(".")
    return entry | kind_of(type(read_setting(config, section)).model_fields[name])
