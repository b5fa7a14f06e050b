"""``faceloom export-clips``: export a dataset's samples as clips for another trainer, or check a folder of clips."""

# ruff: noqa: ARG001 (the options of the export are read from the context)

from contextlib import ExitStack
from pathlib import Path
from typing import Annotated

import typer

from faceloom.cli.options import (
    ControlOption,
    Fps,
    FramingOption,
    HoldOutPeople,
    MaxPerPerson,
    MaxPerSource,
    OtherVoices,
    PairsOption,
    RayAddress,
    SelectionSeed,
    SilentShare,
    SizeOption,
    TakeOption,
    VoiceReferences,
)
from faceloom.cli.output import text_console, warn_ignored_options
from faceloom.cli.shards import SampleCondition
from faceloom.cli.trainer_option import TRAINERS_HELP
from faceloom.errors import CheckFailed, UserError
from faceloom.runtime.nodes.needs import require_on_nodes
from faceloom.storage.location import local_path, location

_CHECK_ARGUMENTS = ("frames", "fps", "control")
"""The options of an export that ``--check`` uses too."""

commands = typer.Typer()


@commands.command("export-clips", epilog="Example: faceloom export-clips talks --for diffsynth --out wan-i2v")
def export_clips(
    context: typer.Context,
    dataset: Annotated[
        Path,
        typer.Argument(
            metavar="DATASET",
            parser=location,
            help="Folder or URL of a build or a dataset. With --check, any folder of clips or list of clips in "
            "the trainer's format.",
        ),
    ],
    trainer: Annotated[str, typer.Option("--for", metavar="TRAINER[:MODEL]", help=TRAINERS_HELP)],
    out: Annotated[
        Path | None,
        typer.Option(
            "--out", metavar="DIR", parser=location, help="Output folder or URL. Required unless you pass --check."
        ),
    ] = None,
    check: Annotated[
        bool,
        typer.Option(
            "--check",
            help="Validate the training data in DATASET instead of exporting. Lists every entry that the trainer would "
            "skip, shorten, repeat or hang on, and exits with code 1 if there are any.",
        ),
    ] = False,
    frames: Annotated[
        str | None,
        typer.Option(
            metavar="N",
            help="Number of frames per clip. Samples that are too short are excluded. If you pass several lengths, "
            "such as 49,81, or auto, each clip gets the longest one that fits. With take, each clip is a whole take of a "
            "dataset that was built for takes. Default: the length that the dataset "
            "was built for, or else the largest number of frames that the model accepts and that fits into a 4 s sample. "
            "With --check, the default is the "
            "length that the folder was exported with, or else the model's usual length.",
        ),
    ] = None,
    fps: Fps = None,
    caption: Annotated[
        str | None, typer.Option(metavar="TEXT", help="Default caption, for samples that have no caption label.")
    ] = None,
    pairs: PairsOption = None,
    as_json: Annotated[bool, typer.Option("--json", help="With --check, print JSON instead of text.")] = False,
    address: RayAddress = None,
    headers_only: Annotated[
        bool,
        typer.Option(
            "--headers-only",
            help="With --check, skip video decoding and speech detection. This is much faster, but it misses repeated "
            "frames, problems with the speech, and files that the decord library cannot read.",
        ),
    ] = False,
    where: SampleCondition = None,
    size: SizeOption = None,
    framing: FramingOption = None,
    max_per_person: MaxPerPerson = None,
    max_per_source: MaxPerSource = None,
    take: TakeOption = None,
    seed: SelectionSeed = None,
    other_voices: OtherVoices = False,
    voice_references: VoiceReferences = False,
    overrides: Annotated[
        list[str] | None,
        typer.Option("--set", metavar="storage.KEY=VALUE", help="Override a remote storage setting, as in a build."),
    ] = None,
    control: ControlOption = None,
    silent_share: SilentShare = None,
    hold_out_people: HoldOutPeople = None,
) -> None:
    """Export a dataset as video clips for another trainer, such as musubi-tuner or LTX-2.

    Each sample is cut from its source video again, at the size and frame rate that the trainer needs. The export also
    contains captions, the trainer's list or configuration files, and a README with the training commands.

    Run the same command again to resume an interrupted export. With --check, nothing is exported: the command validates
    an existing training set, which need not come from Faceloom.
    """
    from faceloom.exports.options import ARGUMENT_NAMES, ExportOptions, iter_passed_flags

    # The options of the export are read by name, so that each is listed only in the signature.
    arguments = {name: context.params[name] for name in ARGUMENT_NAMES}
    if check:
        run_options = {"--out": out, "--address": address, "--set": overrides or None}
        unused_arguments = {name: value for name, value in arguments.items() if name not in _CHECK_ARGUMENTS}
        passed_options = [flag for flag, value in run_options.items() if value is not None]
        passed_options += iter_passed_flags(unused_arguments)
        if passed_options:
            raise UserError(f"--check only reads a folder and exports nothing; remove {' and '.join(passed_options)}")
        _check_trainer_folder(local_path(str(dataset)), trainer, frames, fps, control, as_json, headers_only)
        return
    if out is None:
        raise UserError(
            "--out is missing; pass an output folder for the export, or pass --check to validate an existing folder"
        )
    from faceloom.config import load
    from faceloom.exports.display import outcome_lines
    from faceloom.exports.job import open_export_job
    from faceloom.exports.outcomes import read_outcomes
    from faceloom.exports.plan import prepare
    from faceloom.exports.refusal_cleanup import remove_export_on_refusal
    from faceloom.exports.registry import TARGETS
    from faceloom.exports.runner import ExportRunner, describe_export, finish_without_extracting
    from faceloom.exports.storage import ExportSettings
    from faceloom.runtime import logs
    from faceloom.runtime.cluster import connect
    from faceloom.runtime.progress import progress_display
    from faceloom.shards.catalogue.parallel_map import allow_cluster
    from faceloom.shards.dataset import RECORD_NAME, DatasetRecord
    from faceloom.shards.format.dataset_path import find_dataset
    from faceloom.shards.format.inventory import has_file
    from faceloom.shards.format.unfinished import refuse_unfinished_build
    from faceloom.storage.runs import run_as_driver
    from faceloom.storage.transfers import attempts

    options = ExportOptions.from_arguments(arguments)
    warn_ignored_options({"--json": as_json or None, "--headers-only": headers_only or None}, "--check")

    # A `paired` target learns from pairs of a video and a driving video. Only such targets use `--pairs`.
    if trainer in TARGETS and not TARGETS[trainer].paired:
        paired_trainers = " or ".join(name for name, target in TARGETS.items() if target.paired)
        warn_ignored_options({"--pairs": pairs}, f"--for {paired_trainers}")
    console = text_console()
    storage = load(ExportSettings, None, overrides or ()).storage

    # In order: retry failed transfers, wait for outages of the storage to end, let large reads use Ray, and record this
    # command's state in `out`, for `faceloom status`.
    with (
        attempts(storage),
        run_as_driver(storage.wait_s),
        allow_cluster(address),
        open_export_job(out),
        ExitStack() as cleanup,
    ):
        # Only nodes that can reach the dataset and the output may work.
        require_on_nodes("folder", dataset_root := find_dataset(dataset))
        require_on_nodes("output", out)
        # Planning refuses a missing or incomplete dataset.
        if has_file(dataset_root, RECORD_NAME) and (record := DatasetRecord.load(dataset_root)).complete:
            refuse_unfinished_build(dataset_root, record.checksum)
        # If the command is refused before any clip is stored, do not leave a newly begun export behind.
        cleanup.enter_context(remove_export_on_refusal(dataset_root, out))
        plan = prepare(dataset_root, out, trainer, options)

        # If no clip has to be cut from its source, the export is completed here, without a cluster.
        if not finish_without_extracting(plan):
            resources = connect(address, describe_export(plan))
            log_path = logs.default_file(out, "export")
            with logs.log_file(log_path, command="export"), progress_display(console, "exporting") as report_progress:
                ExportRunner(plan, report_progress).run(resources)
        for line in outcome_lines(plan, read_outcomes(out, plan.num_blocks)):
            console.print(line, highlight=False, soft_wrap=True)


def _check_trainer_folder(
    path: Path,
    trainer: str,
    frames: str | None,
    fps: int | None,
    control: str | None,
    as_json: bool,
    headers_only: bool,
) -> None:
    """Carry out ``export-clips --check``: print each row of a training set that the trainer would mishandle.

    If the folder is an export for this trainer, its recorded settings are the defaults of ``frames``, ``fps`` and
    ``control``.

    Args:
        path: A folder, or a list of clips, in the trainer's format.
        control: The value of ``--control``, which names the kinds of control video that each clip should have.
        headers_only: Skip the checks that decode video or look for speech.

    Raises:
        CheckFailed: If a row has a fault.
    """
    from faceloom.exports.checks.folder_check import check, wants_decord
    from faceloom.exports.checks.folders import exported_frames, read_exported_control
    from faceloom.exports.checks.voice_faults import prepare_speech_check
    from faceloom.exports.display import report_faults
    from faceloom.exports.registry import target_of
    from faceloom.exports.targets.control import add_control_columns, parse_control
    from faceloom.shards.decisions.decisions import DECISIONS_NAME

    folder = path if path.is_dir() else path.parent
    recorded_frames, recorded_fps = exported_frames(folder, trainer)
    target = target_of(trainer, fps or recorded_fps)
    training_frames = frames or recorded_frames
    target = add_control_columns(trainer, target, parse_control(control or read_exported_control(folder, trainer)))

    # If the trainer reads videos with the library decord, so does the check. Speech is looked for if the model trains
    # on audio. Each of these is skipped with a note if its library or model is unavailable.
    use_decord = not headers_only and wants_decord(target, lambda note: typer.echo(note, err=True))
    check_speech = not headers_only and prepare_speech_check(target, lambda note: typer.echo(note, err=True))
    rows = check(path, target, training_frames, decord=use_decord, repeats=not headers_only, speech=check_speech)
    num_faulty, num_valid = report_faults(rows, typer.echo, as_json=as_json)

    # If the folder lies beside a reviewed dataset, it may not yet reflect the reviewers' decisions.
    if (path.absolute().parent / "dataset" / DECISIONS_NAME).is_file():
        from faceloom.review.stale_export import describe_stale_export

        if note := describe_stale_export(path.absolute()):
            typer.echo(f"note: {note}", err=True)
    if num_faulty:
        raise CheckFailed(f"{path}: {num_faulty} invalid, {num_valid} valid")
    if not as_json:
        typer.echo(f"{path}: {num_valid} valid, none invalid")
