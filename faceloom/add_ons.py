"""The only way from the core into the add-ons.

The core runs without the add-ons. It asks for one of these names only when the user has passed an add-on's option, or
when it meets data that an add-on has written. The name's module is imported at that moment, so use a name as
``add_ons.NAME``, and do not import it from here. The modules of ``faceloom/cli/`` lie above both, and import an add-on
inside the function that needs it.
"""

from importlib import import_module
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from faceloom.captioning.captioner import BuildCaptioner as BuildCaptioner
    from faceloom.captioning.captioner import normalise_captioner as normalise_captioner
    from faceloom.captioning.waiting_tables import check_caption_tables as check_caption_tables
    from faceloom.exports.building.export import BuildExport as BuildExport
    from faceloom.exports.building.folder import ExportFolder as ExportFolder
    from faceloom.exports.building.recipe import TrainerRecipe as TrainerRecipe
    from faceloom.exports.updates.differences import describe_differences as describe_differences
    from faceloom.features.columns.transcripts import update_transcripts as update_transcripts
    from faceloom.features.search.command import embed_missing as embed_missing
    from faceloom.features.search.embedding import embed_phrase as embed_phrase
    from faceloom.stills.build_step import run_stills_step as run_stills_step
    from faceloom.stills.forecast import count_max_people as count_max_people
    from faceloom.stills.forecast import estimate_s_per_still as estimate_s_per_still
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
        "count_max_people": "faceloom.stills.forecast",
        "estimate_s_per_still": "faceloom.stills.forecast",
        # `build --captioner`, and new footage in a dataset that got captions from a table.
        "BuildCaptioner": "faceloom.captioning.captioner",
        "normalise_captioner": "faceloom.captioning.captioner",
        "check_caption_tables": "faceloom.captioning.waiting_tables",
        # A dataset to which transcripts or vectors for searching are added.
        "update_transcripts": "faceloom.features.columns.transcripts",
        "embed_missing": "faceloom.features.search.command",
        "embed_phrase": "faceloom.features.search.embedding",
    }

    def __getattr__(name: str) -> object:
        if name not in _MODULES:
            raise AttributeError(f"module {__name__!r} has no attribute {name!r}")
        return getattr(import_module(_MODULES[name]), name)
