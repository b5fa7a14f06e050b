"""The only way from the core into the add-ons.

The core runs without the add-ons. It asks for one of these names only when the user has passed an add-on's option, or
when it meets data that an add-on has written. The name's module is imported at that moment, so use a name as
``add_ons.NAME``, and do not import it from here.
"""

from importlib import import_module
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from faceloom.exports.building.export import BuildExport as BuildExport
    from faceloom.exports.building.folder import ExportFolder as ExportFolder
    from faceloom.exports.building.recipe import TrainerRecipe as TrainerRecipe
    from faceloom.exports.updates.differences import describe_differences as describe_differences
    from faceloom.stills.build_step import run_stills_step as run_stills_step
else:
    _MODULES = {
        # `build --for`: the trainer supplies the settings, and the export follows the plain build.
        "TrainerRecipe": "faceloom.exports.building.recipe",
        "BuildExport": "faceloom.exports.building.export",
        # The audit page, `what-if` and `explain` on a build that has an export.
        "ExportFolder": "faceloom.exports.building.folder",
        "describe_differences": "faceloom.exports.updates.differences",
        # `build --stills`, or a dataset that has stills.
        "run_stills_step": "faceloom.stills.build_step",
    }

    def __getattr__(name: str) -> object:
        if name not in _MODULES:
            raise AttributeError(f"module {__name__!r} has no attribute {name!r}")
        return getattr(import_module(_MODULES[name]), name)
