"""Find out whether a build has an export. Without one, nothing of :mod:`faceloom.exports` is imported."""

from faceloom import add_ons
from faceloom.builder.request import BuildRequest
from faceloom.captions.prompts.view import ClipFormat
from faceloom.curation.config import CurationConfig
from faceloom.shards.dataset import EARLY_CLIPS_FOLDER
from faceloom.shards.format.export_origin import has_export_beside
from faceloom.storage.whole_files import file_names


def open_export(request: BuildRequest, config: CurationConfig) -> "add_ons.BuildExport | None":
    """Return the export that a build asks for, or that an earlier run has made or left clips for, or else None.

    Raises:
        UserError: If the options of the export are invalid, or conflict with the dataset or the existing export.
    """
    is_requested = request.target is not None or request.stills
    if is_requested or has_export_beside(request.dataset) or file_names(request.dataset / EARLY_CLIPS_FOLDER):
        return add_ons.BuildExport(request, config)
    return None


def choose_clip_format(export: "add_ons.BuildExport | None", config: CurationConfig) -> ClipFormat:
    """Return the format that captions describe: that of the export's clips, or without an export that of the samples."""
    return export.choose_clip_format(config) if export else ClipFormat()
