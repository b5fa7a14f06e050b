"""Resolve and check the options of a build's export before any footage is curated.

A later run inherits the options in the export's record, and is refused if it asks for conflicting ones. It then raises
:class:`OtherRunError`, to which the build adds a command that builds in a new folder.

``config.export`` describes the clips that the dataset was curated for. Its ``seconds`` is 0 if it was curated for no
trainer.
"""

from dataclasses import replace
from pathlib import Path

from faceloom.builder.request import BuildRequest
from faceloom.curation.config import CurationConfig
from faceloom.curation.planning.resuming import OtherRunError
from faceloom.errors import UserError
from faceloom.exports.building.recipe import SPEAKER_LIMITS, TrainerRecipe
from faceloom.exports.checks.folders import exported_frames
from faceloom.exports.options import ExportOptions
from faceloom.exports.record import ExportRecord, read_record
from faceloom.exports.registry import TARGETS
from faceloom.exports.suitability import explain_unsuitable_dataset, resolve_export_lengths
from faceloom.exports.targets.frames import Frames, Lengths
from faceloom.exports.targets.shapes import window_seconds
from faceloom.exports.targets.sizes import format_sizes
from faceloom.exports.targets.target import Target
from faceloom.runtime.jobs.state import exclude_job_files
from faceloom.shards.format.build_folder import EXPORT_RECORD_NAME
from faceloom.storage.location import location
from faceloom.storage.whole_files import file_names


def resolve_options(request: BuildRequest, trainer: str, config: CurationConfig) -> tuple[ExportOptions, Lengths]:
    """Return the options with which a build exports, and the lengths of its clips.

    Options that were not passed are taken from an existing export. The checks run now, so that nobody learns of a
    problem only after days of curation.

    Raises:
        UserError: If the options are invalid, or conflict with the dataset or with the contents of the export folder.
    """
    trainer_recipe = TrainerRecipe(trainer, request.recipe)
    options = trainer_recipe.options
    record = read_record(request.export) if exported_frames(request.export, trainer)[0] else None
    if record is not None:
        options = options.inherit(record, "build")
    elif options.fps is None and trainer_recipe.target.packed and config.export.fps != trainer_recipe.target.fps:
        # A new export that packs its clips into tars has the rate that the dataset was curated for, if any. An export
        # of separate files has the trainer's default rate.
        options = replace(options, fps=(config.export.seconds and config.export.fps) or None)
    options = options.validate(trainer, request.dataset, config)
    if options.pairs is not None and not location(options.pairs).is_file():
        raise UserError(f"--pairs {options.pairs}: there is no such file; create it with: faceloom pairs")

    target = options.make_target(trainer)
    lengths = _resolve_lengths(trainer, target, options.frames or (record.lengths if record else None), config)
    reason = explain_unsuitable_dataset(trainer, target, config, lengths, is_default_length=not options.frames)
    if reason and record is None:
        raise UserError(reason)
    crops = trainer_recipe.make_crops(target, (record and record.crops) or config.export, lengths)
    target.trainer.validate_buckets(lengths, crops.sizes)

    # An existing export without `crops` uses the samples' own crops. It keeps doing so unless a size or a framing is
    # passed.
    has_own_crops = record is None or record.crops is not None or bool(options.size or options.framing)
    if has_own_crops:
        # An explicit size is exact, and would allow no fallback size for small videos.
        options = replace(options, size=None if crops.small_size else format_sizes(crops.sizes), framing=crops.framing)
    if record is None or (record.lengths, record.crops) != (lengths, crops if has_own_crops else None):
        _refuse_other_contents(request.export)
    if options.other_voices and trainer_recipe.options.other_voices:
        _refuse_missing_voices(request, config)
    if record is None:
        _check_new_export(request, options, target, config)
    else:
        _refuse_conflicts(request.export, options, record)

    # Each time limit must allow at least one clip of the longest length, or one take of the shortest.
    if options.selection:
        num_frames = target.count_written_frames(lengths[0 if target.are_takes(lengths) else -1])
        options.selection.check_fits_one_sample(num_frames / target.fps)
    if options.hold_out_people is not None and request.stills:
        raise UserError(
            "--stills: an export with --hold-out-people has no stills, because they could show a held-out person; "
            "remove --stills"
        )
    return replace(options, frames=lengths), lengths


def check_takes_stills(request: BuildRequest) -> None:
    """Raise :class:`UserError` unless the requested export, or else the existing one, can include stills."""
    record = read_record(request.export) if (request.export / EXPORT_RECORD_NAME).is_file() else None
    trainer = request.target or (record and record.trainer)
    if trainer not in (names := [name for name, target in TARGETS.items() if target.takes_stills]):
        raise UserError(
            f"--stills requires a trainer that accepts images as well as clips; pass --for with one of {', '.join(names)}"
        )
    options = ExportOptions(**request.export_arguments)
    options = options.inherit(record, "build") if record else options
    if options.voice_references:
        raise UserError("--stills and --voice-references cannot be combined, because an image has no audio")
    if not replace(options, fps=None).make_target(trainer).takes_stills:
        raise UserError("--stills and --control cannot be combined, because an image has no control video")


def _resolve_lengths(trainer: str, target: Target, frames: Frames | None, config: CurationConfig) -> Lengths:
    """Return the clip lengths for a value of ``--frames``, or the default ones if there is none."""
    # ``max_duration_s`` is the time from the first to the last frame of the longest clip. Requested lengths need only
    # fit into a window, or into the longer span that curation may have found around each sample (``window.longer_s``).
    # The default length also stays within the clips that the dataset was curated for: ``export.seconds`` is N / fps for
    # their N frames, so half a frame less admits N frames but not N + 1.
    max_duration_s = window_seconds(config)
    if config.export.seconds and not frames:
        max_duration_s = min(max_duration_s, config.export.seconds - 0.5 / target.fps)
    return resolve_export_lengths(trainer, target, frames, config, max_duration_s)


def _refuse_other_contents(export: Path) -> None:
    """Raise :class:`OtherRunError` if a folder that does not hold the requested export is not empty."""
    if names := exclude_job_files(file_names(export)):
        contents = "an export for another trainer, length or size" if EXPORT_RECORD_NAME in names else "other files"
        raise OtherRunError(f"{export} already contains {contents}; move it away, or choose another --out")


def _refuse_conflicts(export: Path, options: ExportOptions, record: ExportRecord) -> None:
    """Raise :class:`OtherRunError` if an existing export has saved other options."""
    # A build has no --where. Whether the export may lose its condition is known only once the dataset is complete.
    if conflicts := replace(options, where=record.where).describe_conflicts(record):
        raise OtherRunError(f"{export} already contains an export {conflicts}; move it away, or choose another --out")


def _refuse_missing_voices(request: BuildRequest, config: CurationConfig) -> None:
    """Raise :class:`OtherRunError` if the curation of a begun dataset rejects the footage that has other voices."""
    speaker_limits = config.measures.get("speaker", {})
    has_limits = all(speaker_limits.get(name) is not None for name in SPEAKER_LIMITS)
    if has_limits and request.read_stored_settings() is not None:
        raise OtherRunError(
            f"--other-voices: {request.dataset} was started without this option, and rejects such footage; choose "
            "another --out"
        )


def _check_new_export(request: BuildRequest, options: ExportOptions, target: Target, config: CurationConfig) -> None:
    """Raise :class:`UserError` if the options of a new export do not suit the settings of the dataset."""
    # `sound.allow_silent` means that curation keeps samples in which the person is silent or listens. An export for a
    # model with audio must then be told how many of them it may have, unless it has voice references.
    if (
        config.sound.allow_silent
        and target.uses_audio
        and options.silent_share is None
        and not options.voice_references
    ):
        raise UserError(
            f"{request.dataset} includes samples in which the person is silent; pass --silent-share, such as 0.15, "
            "or 0 to export none of them"
        )
    if options.hold_out_people is not None and not (config.people.find and config.run.store_analysis):
        raise UserError(
            "--hold-out-people must know who is in each sample, which needs the settings people.find and "
            "run.store_analysis; build with both, or remove the option"
        )
