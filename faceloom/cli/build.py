"""``faceloom build``: turn footage into a dataset, or into clips for another trainer.

This module checks the options and packs them into a request. :mod:`faceloom.building` does the work. With ``--plan``,
the command only prints a *forecast*. With ``--sample N`` as well, it curates N random clips and prints an *estimate*
from them.
"""

import sys
from contextlib import nullcontext, redirect_stdout
from pathlib import Path
from typing import Annotated, Any

import typer
from typer.core import TyperCommand

from faceloom.cli.answers import print_json, text_console, warn_ignored_options
from faceloom.cli.options import (
    ConfigSource,
    ControlOption,
    Fps,
    Frames,
    FramingOption,
    LimitOption,
    ListColumns,
    MaxPerPerson,
    MaxPerSource,
    MeasuresOption,
    OtherVoices,
    Overrides,
    PairsOption,
    PlanOnly,
    PlanSampleOption,
    RayAddress,
    RepairOption,
    RetryFailed,
    SelectionSeed,
    SilentShare,
    SizeOption,
    TakeOption,
    TrainerOption,
    VoiceReferences,
)
from faceloom.errors import CheckFailed, UserError
from faceloom.host.terminal import PlainConsole
from faceloom.runtime import logs
from faceloom.storage.location import location

commands = typer.Typer()
_MIN_FORECAST_HOURS = 0.01
"""The smallest amount of footage that ``--hours`` accepts."""
_MAX_FORECAST_HOURS = 10_000_000
"""The largest amount of footage that ``--hours`` accepts."""
_OPTIONS_BY_HEADING = {
    "Export for another trainer": (
        "--for",
        "--frames",
        "--size",
        "--framing",
        "--fps",
        "--control",
        "--stills",
        "--pairs",
        "--voice-references",
    ),
    "Choose people and clips": (
        "--person",
        "--max-per-person",
        "--max-per-source",
        "--take",
        "--seed",
        "--other-voices",
        "--silent-share",
    ),
    "Captions": ("--caption", "--trigger", "--captioner"),
    "Settings": ("--config", "--set", "--measure"),
    "Plan and try first": ("--plan", "--sample", "--machine", "--hours", "--limit"),
    "For schedulers": ("--json", "--min-yield", "--max-failed"),
}
"""The panels of ``build --help``, with their options in order. The other options come first, under "Options"."""


class _GroupedOptionsCommand(TyperCommand):
    """A command whose help groups its options under the headings of :data:`_OPTIONS_BY_HEADING`.

    The headings are assigned here rather than in the options' declarations, because other commands share those.
    """

    def __init__(self, **attributes: Any) -> None:
        super().__init__(**attributes)
        parameters_by_name: dict[str, Any] = {parameter.opts[0]: parameter for parameter in self.params}
        heading_by_option = {name: heading for heading, names in _OPTIONS_BY_HEADING.items() for name in names}
        for name, heading in heading_by_option.items():
            parameters_by_name[name].rich_help_panel = heading
        self.params = [parameters_by_name[name] for name in parameters_by_name if name not in heading_by_option] + [
            parameters_by_name[name] for name in heading_by_option
        ]


@commands.command("build", cls=_GroupedOptionsCommand, epilog="Example: faceloom build ~/footage --out talks")
def build(
    footage: Annotated[
        list[Path],
        typer.Argument(
            metavar="FOOTAGE...",
            parser=location,
            help="A video, a folder, an archive, a list of clips or a manifest: a path or URL. Several manifests "
            "are combined.",
        ),
    ],
    out: Annotated[
        Path,
        typer.Option(
            "--out", metavar="DIR", parser=location, help="Folder for manifest, dataset, audit page and export."
        ),
    ],
    target: TrainerOption = None,
    person: Annotated[
        list[str] | None,
        typer.Option(
            "--person",
            metavar="WHO",
            help="Export and train on only this person: a photo, a folder of photos, a name from your list, or an id of "
            "`faceloom people`. May be repeated. The choice stays until you make another; `all` takes it back.",
        ),
    ] = None,
    caption: Annotated[
        str | None,
        typer.Option(
            "--caption",
            metavar="TEXT",
            help="The caption of clips that have none, in place of one from what was measured. It stays until you give "
            "another; `none` takes it back.",
        ),
    ] = None,
    trigger: Annotated[
        str | None,
        typer.Option(
            "--trigger",
            metavar="WORD",
            help="Put this word before every caption that lacks it. It stays; `none` takes it back.",
        ),
    ] = None,
    captioner: Annotated[
        str | None,
        typer.Option(
            "--captioner",
            metavar="MODEL_OR_URL",
            help="A vision-language model that describes the clips: a folder, an id such as Qwen/Qwen3-VL-8B-Instruct, or "
            "an OpenAI-compatible server such as http://localhost:8000/v1. It stays; `none` takes it back.",
        ),
    ] = None,
    source: ConfigSource = None,
    overrides: Overrides = None,
    frames: Frames = None,
    size: SizeOption = None,
    framing: FramingOption = None,
    max_per_person: MaxPerPerson = None,
    max_per_source: MaxPerSource = None,
    take: TakeOption = None,
    seed: SelectionSeed = None,
    other_voices: OtherVoices = False,
    measures: MeasuresOption = None,
    pairs: PairsOption = None,
    columns: ListColumns = None,
    address: RayAddress = None,
    plan: PlanOnly = False,
    sample: PlanSampleOption = None,
    limit: LimitOption = None,
    reuse: Annotated[
        list[Path] | None,
        typer.Option(
            "--reuse",
            metavar="DIR",
            parser=location,
            help="An earlier build of the same footage. Only what it lacks is analysed; its decisions and takedowns hold. "
            "Repeat it to join builds.",
        ),
    ] = None,
    voice_references: VoiceReferences = False,
    machine: Annotated[
        str | None,
        typer.Option(
            "--machine",
            metavar="KEY=VALUE,...",
            help="With --plan: plan for other hardware, such as cores=128,gib=512,gpus=8,gpu=A800,nodes=1.",
        ),
    ] = None,
    hours: Annotated[
        float | None,
        typer.Option("--hours", metavar="N", help="With --plan: compute the forecast for N hours of such footage."),
    ] = None,
    retry_failed: RetryFailed = False,
    stills: Annotated[
        int | None,
        typer.Option(
            "--stills",
            metavar="N",
            help="Add up to N pictures of each person to the export: the photos in FOOTAGE first, then frames of its "
            "videos. It stays until you give another number; 0 takes it back.",
        ),
    ] = None,
    repair: RepairOption = False,
    restore: Annotated[
        list[str] | None,
        typer.Option(
            metavar="KEY",
            help="Bring back the samples that this source had before its file was overwritten. Repeatable.",
        ),
    ] = None,
    fps: Fps = None,
    control: ControlOption = None,
    silent_share: SilentShare = None,
    as_json: Annotated[
        bool,
        typer.Option(
            "--json",
            help="Print the summary as one JSON object, and all text on standard error. With --plan, it needs --sample, "
            "and prints the estimate.",
        ),
    ] = False,
    min_yield: Annotated[
        float | None,
        typer.Option(
            "--min-yield",
            metavar="SHARE",
            help="At the end, exit with 1 if the samples show less than this share of the readable footage, such as 0.2.",
        ),
    ] = None,
    max_failed: Annotated[
        float | None,
        typer.Option(
            "--max-failed",
            metavar="SHARE",
            help="At the end, exit with 1 if more than this share of the clips has failed, in curation or in the export.",
        ),
    ] = None,
) -> None:
    """Turn footage into a dataset with landmarks, optical flow and face tokens, or into clips for another trainer.

    It fits the packaged config `build` to your hardware; `faceloom settings build` prints the result. The same command
    resumes an interrupted run, and picks up new and changed footage.
    """
    from faceloom.building._reporting.verdict import BuildSuccessLimits
    from faceloom.building._request import BuildRequest
    from faceloom.building._run import BuildRunner
    from faceloom.runtime._calls import list_paths
    from faceloom.shards._selecting.selection import parse_sample_quota

    for option, value in {"--machine": machine, "--hours": hours}.items():
        if value is not None and (sample or not plan):
            raise UserError(f"{option} is only for the forecast; give it with --plan, and without --sample")
    if machine is not None and address is not None:
        raise UserError("--machine and --address both name the hardware; leave one out")
    if hours is not None and not _MIN_FORECAST_HOURS <= hours <= _MAX_FORECAST_HOURS:
        raise UserError(f"--hours {hours:g}: give a number from {_MIN_FORECAST_HOURS} to {_MAX_FORECAST_HOURS}")
    if plan and as_json and not sample:
        raise UserError("the forecast of --plan is only text; leave out --json, or add --sample N for an estimate")
    success_limits = BuildSuccessLimits(min_yield, max_failed)
    if not plan:
        warn_ignored_options({"--sample": sample}, "--plan")

    first_footage, *more_footage = list_paths(footage)

    # The help texts of the options explain these fields. `target` is `--for`, and `source` is `--config`, not a video.
    request = BuildRequest(
        first_footage,
        out,
        target,
        source,
        overrides or (),
        frames,
        pairs,
        address,
        columns or (),
        measures or (),
        size,
        framing,
        selection=parse_sample_quota(max_per_person, max_per_source, take, seed),
        other_voices=other_voices,
        voice_references=voice_references,
        limit=limit,
        reuse=list_paths(reuse),
        person=person or (),
        caption=caption,
        trigger=trigger,
        captioner=captioner,
        retry_failed=retry_failed,
        repair=repair,
        restore=restore or (),
        stills=stills,
        fps=fps,
        control=control,
        silent_share=silent_share,
        more_footage=more_footage,
    )
    console = text_console(stderr=True) if as_json else text_console()

    # If the environment asks for JSON logs, the text on standard error is wrapped in JSON lines too, so that a log
    # collector can parse every line.
    if as_json and logs._wants_json():
        console = PlainConsole(file=logs._JsonTextStream(), markup=False, emoji=False, force_terminal=False)
    # Keep the JSON clean, even if a library or a user's plug-in prints.
    with redirect_stdout(sys.stderr) if as_json else nullcontext():
        runner = BuildRunner(request, console, success_limits)
        if plan and sample:
            answer: dict[str, Any] = {"estimate": runner.estimate(sample).as_json()}
        elif plan:
            runner.show_plan(machine, hours)
            return
        else:
            runner.run()
            answer = runner.summary
    if as_json:
        print_json(answer)

    # The summary has an error if the build has no sample because its clips failed, or if it missed `--min-yield` or
    # `--max-failed`. It is raised last, so that the JSON is printed in these cases too.
    if error := answer.get("error"):
        raise CheckFailed(error)
