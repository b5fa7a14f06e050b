"""``faceloom train`` and ``faceloom export``: train a model on datasets, and write it for other programs."""

import math
import os
import signal
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import TYPE_CHECKING, Annotated, Any, Literal

import typer

from faceloom import config
from faceloom.cli.answers import text_console, warn_ignored_options
from faceloom.cli.options import ConfigSource, Overrides, RayAddress, locate_dataset
from faceloom.errors import UserError
from faceloom.host._commands import find_free_name, format_command
from faceloom.host._launchers import RankLauncher, format_train_command
from faceloom.storage.location import local_path, location

if TYPE_CHECKING:
    from faceloom.training._hosts.gpus import HardwareSurvey
    from faceloom.training.config import TrainConfig
    from faceloom.training.job import Job

commands = typer.Typer()


@commands.command(
    "train",
    epilog="Example: faceloom train --data talks --hold-out-people 0.1 --out run   (or: torchrun … -m faceloom.training …)",
)
def train(
    data: Annotated[
        list[Path] | None,
        typer.Option(
            "--data",
            metavar="DATASET",
            parser=locate_dataset,
            help="Build or dataset with latents. Repeat the option to mix several datasets in proportion to their sizes.",
        ),
    ] = None,
    out: Annotated[
        Path | None, typer.Option("--out", metavar="RUN", parser=location, help="Folder or URL of the run.")
    ] = None,
    source: ConfigSource = "skyreels_a1",
    overrides: Overrides = None,
    held_out: Annotated[
        Path | None,
        typer.Option(
            "--held-out",
            metavar="DATASET",
            parser=locate_dataset,
            help="Held-out build or dataset for validation losses and videos. It is not trained on.",
        ),
    ] = None,
    resume: Annotated[
        bool,
        typer.Option(
            "--resume",
            help="Resume from the run's last checkpoint, or start the run if there is none. Without --config or --data, "
            "the run's own apply.",
        ),
    ] = False,
    plan: Annotated[
        bool,
        typer.Option("--plan", help="Print memory, operations and hours, list what is missing or too small, and exit."),
    ] = False,
    gpus: Annotated[
        int | None, typer.Option(min=1, help="With --plan: number of GPUs. Default: those that the command would use.")
    ] = None,
    gpu: Annotated[
        str | None,
        typer.Option(
            help="With --plan: GPU model, such as A800 or H100. Default: that of the machine or cluster, or A800."
        ),
    ] = None,
    on_ray: Annotated[bool, typer.Option("--ray", help="Run the ranks on a Ray cluster, with Ray Train.")] = False,
    workers: Annotated[
        int | None, typer.Option(min=1, help="With --ray: number of ranks. Default: one per GPU of the cluster, or 1.")
    ] = None,
    address: RayAddress = None,
    rehearse: Annotated[
        bool,
        typer.Option(
            "--rehearse", help="Only try every stage, in RUN/rehearsal: a step, a checkpoint, a resume and a step."
        ),
    ] = False,
    mfu: Annotated[
        float | None,
        typer.Option(help="With --plan: the speed/mfu that a run reported, such as 0.35. Default: a guess."),
    ] = None,
    start: Annotated[
        Path | None,
        typer.Option(
            "--from",
            metavar="CKPT",
            parser=location,
            help="Start a new run with the weights, optimizer and step of another run's checkpoint.",
        ),
    ] = None,
    hold_out_people: Annotated[
        float | None,
        typer.Option(
            metavar="SHARE",
            min=0,
            max=0.5,
            help="Validate on people with about this share of the first dataset's samples, and do not train on them. "
            "Of one person, sources or a stretch are held out. Default: as in the run that is continued, or else 0.",
        ),
    ] = None,
    context: typer.Context = None,  # type: ignore[assignment]
) -> None:
    """Train the portrait model on datasets with latents, stage by stage, in one process or in several.

    With --config lora, fine-tune a trained model with an adapter, for which one GPU is enough.
    Under torchrun, each process is one rank.
    On SIGTERM or Ctrl-C, the run saves a checkpoint and exits with code 143 or 130. With --ray, it ends without saving.
    """
    from faceloom.shards.dataset import RECORD_NAME
    from faceloom.training._steering.known import SPLIT_KEY, find_run_record, find_start_record
    from faceloom.training.job import Job

    if hold_out_people is not None and math.isnan(hold_out_people):
        raise UserError("--hold-out-people needs a share, such as 0.1")
    begun = find_run_record(out) if resume and out is not None else {}
    if begun and context and (origin := context.get_parameter_source("source")) and origin.name == "DEFAULT":
        source = None
    if held_out is None and begun.get("held_out") and SPLIT_KEY not in begun and not (source and data):
        held_out = location(begun["held_out"])
        if not (held_out / RECORD_NAME).exists():
            typer.echo(f"note: {held_out} is gone; to validate, give --held-out", err=True)
            held_out = None
    data = data or [location(root) for root in begun.get("data", ())]
    settings = _load_settings(source, overrides or (), data, (begun or find_start_record(start)).get("config", {}))
    if not on_ray:
        # One worker is what runs anyway.
        warn_ignored_options({"--workers": None if workers == 1 else workers, "--address": address}, "--ray")
        workers = None
    if plan and os.environ.get("LOCAL_RANK", "0") != "0":  # under torchrun, once for each machine
        return
    if not on_ray and not (plan and gpus):
        _note_idle_gpus(settings, context)
    if plan:
        if gpus and workers not in (None, gpus):
            typer.echo(f"note: this plan is for --gpus {gpus}; --workers {workers} has no effect on it", err=True)
        job = Job(settings, data, out or "run", held_out, resume and out is not None, False, start, hold_out_people)
        cluster = (address or os.environ.get("RAY_ADDRESS") or "local") if on_ray else None
        _print_plan(job, _survey(job, cluster, workers, out, bool(gpus)), gpus, gpu, mfu)
        return
    warn_ignored_options({"--gpus": gpus, "--gpu": gpu, "--mfu": mfu}, "--plan")
    if resume and out is not None and not data:
        raise UserError(f"{out} holds no run to resume; to start one, give --data DATASET")
    if not data or out is None:
        raise UserError("faceloom train needs --data DATASET and --out RUN; only --plan works without them")
    from faceloom.training._rehearsal import REHEARSAL_PASSED_MESSAGE, make_rehearsal_job

    job = Job(settings, tuple(data), out, held_out, resume, start=start, hold_out_people=hold_out_people)
    if rehearse:
        job = make_rehearsal_job(job)
    if on_ray:
        from faceloom.training._steering.status import describe_status, read_status
        from faceloom.training.ray_launch import launch

        launch(job, address, workers)
        if rehearse:  # what ranks print stays on their nodes
            typer.echo(f"{REHEARSAL_PASSED_MESSAGE}; the peak memory of each step is in {job.out}/metrics.jsonl")
        else:
            typer.echo("\n".join(describe_status(read_status(job.out))))
    else:
        from faceloom.training._hosts.gpus import read_world_sizes
        from faceloom.training.ranks.stop import Stop
        from faceloom.training.run import train as train_here

        if read_world_sizes()[0] > 1:
            # Until the first step there is nothing to save, and no handler runs while a rank waits for the others.
            signal.signal(signal.SIGTERM, signal.SIG_DFL)
        if not train_here(job):
            raise typer.Exit(128 + (Stop.received or signal.SIGTERM))


def _note_idle_gpus(settings: "TrainConfig", context: typer.Context | None) -> None:
    """Note it if this process, or the launcher that has started it, leaves GPUs idle."""
    from faceloom.training._hosts.gpus import describe_idle_gpus, list_visible_gpu_specs, read_world_sizes

    ranks, local = read_world_sizes()
    if local is None or ranks % local or os.environ.get("RANK", "0") != "0":
        return
    nodes = ranks // local

    def advise(count: int) -> str:
        if context is None or nodes > 1:  # the user's own rendezvous is known to work
            return f"start torchrun with --nproc-per-node {count // nodes}"
        return f"run: {format_train_command(RankLauncher('torchrun', count), *_list_given(context))}"

    if note := describe_idle_gpus(settings, ranks, nodes * len(list_visible_gpu_specs()), advise, nodes):
        typer.echo(f"note: {note}", err=True)


def _list_given(context: typer.Context) -> list[object]:
    """List the options of this command again, without those that have no effect under torchrun."""
    words: list[object] = []
    for option in context.command.params:
        name = option.name or ""
        origin = context.get_parameter_source(name)
        value = context.params.get(name)
        is_idle = name in ("workers", "address") or (name in ("gpu", "gpus", "mfu") and not context.params["plan"])
        if origin and origin.name == "COMMANDLINE" and not is_idle:
            for each in value if isinstance(value, list | tuple) else [value]:
                words += [option.opts[0]] if each is True else [option.opts[0], each]
    return words


def _survey(
    job: "Job", cluster: str | None, workers: int | None, out: Path | None, is_imagined: bool
) -> "HardwareSurvey":
    """Find the ranks and the GPU that the command would get. ``cluster`` is None without ``--ray``."""
    from faceloom.training._hosts.gpus import (
        HardwareSurvey,
        count_ranks,
        find_limiting_gpu,
        list_visible_gpu_specs,
        read_world_sizes,
    )

    if cluster is not None and cluster != "local":
        from faceloom.training._hosts.nodes import survey_cluster

        return survey_cluster(cluster, job, workers, out)
    cards = list_visible_gpu_specs()
    if cluster is None:
        ranks, local = read_world_sizes()
        return HardwareSurvey(ranks, find_limiting_gpu(cards if is_imagined else cards[:local]))
    survey = HardwareSurvey(workers or len(cards) or 1, find_limiting_gpu(cards))
    try:
        if cards and not is_imagined:
            count_ranks(job.config, workers, {"GPU": len(cards)})
    except UserError as error:
        survey.fault = str(error)
    return survey


def _print_plan(job: "Job", survey: "HardwareSurvey", gpus: int | None, kind: str | None, mfu: float | None) -> None:
    """Print the forecast for ``gpus`` of ``kind``, by default those of ``survey``, and then all that would stop the run."""
    from faceloom.host._old_gpus import is_old_gpu_name
    from faceloom.training._data_plan import describe_data, list_missing_data
    from faceloom.training._hosts.gpus import GpuSpec
    from faceloom.training._steering.split import resolve_run_split
    from faceloom.training._steering.towers import check_towers
    from faceloom.training.estimates._fit import check_stages_fit, resolve_train_config
    from faceloom.training.estimates._missing import list_missing_models, replace_absent_models
    from faceloom.training.estimates.display import plan_text
    from faceloom.training.estimates.plan import plan

    def warn(fault: object) -> None:
        typer.echo(f"warning: this run cannot start yet: {fault}", err=True)

    card = survey.card
    if card is None or kind not in (None, card.kind):
        card = GpuSpec(kind or "A800", None, is_old_gpu_name(kind or ""))
    if survey.fault:
        warn(survey.fault)
    chosen = resolve_train_config(job, card)
    made = plan(replace_absent_models(chosen), gpus or survey.ranks, card.kind, mfu=mfu, memory=card.memory)
    text_console().print(plan_text(made))
    try:
        check_stages_fit(job, made.config, made.machines.gpus, card, made)
    except UserError as error:
        warn(error)
    missing = list(list_missing_data([*job.data, job.held_out]))
    for line in (*list_missing_models(chosen), *missing):
        typer.echo(f"missing: {line}")
    try:
        if job.data and not missing:
            drawn = split.drawn if (split := resolve_run_split(job)) else None
            for line in describe_data(chosen, job.data, job.held_out, drawn):
                typer.echo(line)
            for line in check_towers(job, weights=False).notes:
                typer.echo(f"note: {line}")
    except UserError as error:  # people plan a run before they encode its data
        warn(error)


def _load_settings(
    source: str | None, overrides: Sequence[str], data: Sequence[Path], stored: Mapping[str, Any]
) -> "TrainConfig":
    """Load ``source``, or else the settings that are ``stored`` in the run that goes on."""
    from faceloom.training._steering.known import choose_face_tokens
    from faceloom.training.config import TrainConfig

    settings = config.load(TrainConfig, source, overrides, defaults=() if source else [stored])
    tokens = config.leaves(stored).get("data.face_tokens")
    if not tokens and settings.codec.codec == "pixels":  # the real model must not get stand-in tokens unasked
        tokens = choose_face_tokens(data, settings.data.face_tokens)
    if not tokens or "face_tokens" in settings.data.model_fields_set or settings.model.scratch.preview:
        return settings
    return settings.model_copy(update={"data": settings.data.model_copy(update={"face_tokens": tokens})})


def _refuse_trainer(trainer: str | None) -> None:
    if trainer is not None:
        raise UserError(
            f"`export` writes a trained model; for clips, run: faceloom export-clips DATASET --for {trainer} --out DIR"
        )


@commands.command("export", epilog="Example: faceloom export run --out model --verify")
def export(
    checkpoint: Annotated[
        Path,
        typer.Argument(
            metavar="CKPT", parser=location, help="A checkpoint, RUN/checkpoints/step-N, or a run for its last one."
        ),
    ],
    layout: Annotated[
        Literal["release", "diffusers", "adapter"],
        typer.Option(
            help="release: for SkyReels-A1's code. diffusers: a stock transformer, other parts next to it. "
            "adapter: only the adapter of --config lora, which the other two merge into the weights."
        ),
    ] = "diffusers",
    out: Annotated[
        Path,
        typer.Option("--out", metavar="DIR", parser=local_path, help="Folder to write. It must be empty or not exist."),
    ] = ...,  # type: ignore[assignment]
    ema: Annotated[bool, typer.Option("--ema", help="Export the moving average of the trained weights.")] = False,
    verified: Annotated[
        bool, typer.Option("--verify", help="Read the files back and compare them before the folder gets its name.")
    ] = False,
    _trainer: Annotated[str | None, typer.Option("--for", hidden=True, is_eager=True, callback=_refuse_trainer)] = None,
) -> None:
    """Write a run's model to a folder that other programs can load and `model.init` accepts, or write its adapter."""
    from faceloom.training.export import export as write_export

    made = write_export(checkpoint, layout, out, ema=ema, verify=verified)
    typer.echo(f"{out}: step {made.step}, {made.parameters} parameters, {made.trained} of them trained by this run")
    drawn = made.drawings
    typer.echo(
        f"trained on landmarks of {drawn['backend']}, drawn as {drawn['style']}, in the layout {drawn['layout']}"
    )
    for line in (*made.notes, *([f"verified: {made.verified}"] if made.verified else [])):
        typer.echo(line)
    typer.echo(f"next: {_suggest_use(checkpoint, out, layout == 'adapter')}")


def _suggest_use(checkpoint: Path, out: Path, is_adapter: bool) -> str:
    """Suggest how to score the export ``out`` or, if its run holds nothing out, how to try it."""
    from faceloom.host._launchers import format_address_option
    from faceloom.managing._next_steps import suggest_animating
    from faceloom.training._steering.known import find_run_record
    from faceloom.training._steering.status import LAUNCHER_KEY
    from faceloom.training.run_folder import CHECKPOINTS

    run = checkpoint
    if not (run / CHECKPOINTS).is_dir():
        run = (checkpoint if checkpoint.parent.name == CHECKPOINTS else checkpoint.absolute()).parent.parent
    record = find_run_record(run)
    base = record["config"]["model"]["init"] if is_adapter else None
    if record.get("held_out"):
        launcher = record.get(LAUNCHER_KEY, {})
        cluster = format_address_option(launcher["address"] if launcher.get("kind") == "ray" else None)
        model = ("--checkpoint", *((base, "--adapter") if is_adapter else ()), out)
        return format_command("evaluate", "--held-out", run, *model, "--out", find_free_name("scores"), *cluster)
    return suggest_animating(base, out) if is_adapter else suggest_animating(out)
