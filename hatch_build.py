"""Puts the packages at the top into the wheel's ``faceloom/``, whether or not the clone has symbolic links."""

from typing import Any

from hatchling.builders.hooks.plugin.interface import BuildHookInterface


class LinkedPackages(BuildHookInterface):
    """``force-include`` in ``pyproject.toml`` would also put copies into editable installations."""

    def initialize(self, version: str, build_data: dict[str, Any]) -> None:
        """Add the ``packages`` of the hook's table."""
        if version != "editable":
            for name in self.config["packages"]:
                build_data["force_include"][name] = f"faceloom/{name}"
