"""Check the settings of a command that adds to a dataset, and compare them with those of the stored results."""

from collections.abc import Iterable, Mapping, Sequence
from typing import Any

from faceloom.config import differences
from faceloom.errors import UserError


def refuse_unused_overrides(overrides: Sequence[str], settings: Sequence[str], subject: str) -> None:
    """Raise :class:`UserError` if a ``--set`` names a setting that would have no effect.

    Args:
        settings: The sections and settings that have an effect.
        subject: What the message says uses them, such as the command.
    """
    for override in overrides:
        key = override.partition("=")[0].strip()
        if not any(f"{key}.".startswith(f"{setting}.") for setting in settings):
            raise UserError(
                f"--set {override} has no effect on {subject}, which uses only these settings: {', '.join(settings)}"
            )


def describe_changes(stored: Mapping[str, Any], new: Mapping[str, Any], fields: Iterable[str], section: str) -> str:
    """Return a phrase that says how two versions of a plug-in differ.

    Args:
        stored: The declaration of the stored version, with its ``settings``.
        new: The declaration of the requested version.
        fields: The fields to compare, apart from the settings.
        section: The prefix with which ``--set`` addresses the settings.
    """
    changes = [f"its {field} changed" for field in fields if stored.get(field) != new.get(field)]
    return "; ".join([*changes, *differences(stored["settings"], new["settings"], section)])
