"""Choose the format of the clips that captions describe."""

from pathlib import Path

from faceloom.builder.outputs import BuildOutputs
from faceloom.builder.request import BuildRequest, ExportOptions
from faceloom.captions.prompts.view import ClipFormat
from faceloom.curation.config import CurationConfig
from faceloom.exports.record import read_record
from faceloom.shards.dataset import RECORD_NAME
from faceloom.shards.format.inventory import has_file


def choose_clip_format(request: BuildRequest, options: ExportOptions | None, config: CurationConfig) -> "ClipFormat":
    """Return the format of the export that a request asks for, else of the build's existing export, else of the
    samples.
    """
    if request.target is not None and options is not None:
        target = options.make_target(request.target)
        lengths = options.frames
        crops = options.make_crops(target, config)
    elif (export := _find_export(request.dataset)) is not None:
        record = read_record(export)
        target = record.target
        lengths = record.lengths
        crops = record.crops
    else:
        return ClipFormat()

    from faceloom.exports.reframing import ExportCrops

    # Without crop settings, the export uses the samples' own crops. `matches_curation` says that curation has
    # already chosen crops for exactly these settings. `target.count_written_frames` is the number of frames in the
    # file, which may exceed those that the trainer uses.
    shapes = None if crops is None else ExportCrops(crops, config)
    crop = "sample" if shapes is None else "framed" if shapes.matches_curation else None
    return ClipFormat(
        tuple(map(target.count_written_frames, lengths)), target.fps, crop, None if crop else shapes, config.storage
    )


def _find_export(dataset: Path) -> Path | None:
    """Return the folder of the export that belongs to a dataset, or None if there is none or the dataset does not exist
    yet.
    """
    if not has_file(dataset, RECORD_NAME):
        return None

    return BuildOutputs.from_dataset(dataset).export
