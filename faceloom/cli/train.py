"""``faceloom train`` and ``faceloom export``: train a model on datasets, and write it for other programs.

A *rank* is one training process. ``train`` runs a single rank in this process, of which torchrun may start several. It
launches the ranks on this machine with ``--workers``, and on a cluster with ``--ray``. Other terms:

- A *run* is a training folder. Its *record* stores the config and the datasets, so that ``--resume`` needs neither.
- A *stage* is a phase of training with its own trained parameters. A *rehearsal* briefly tries every stage.
- *Held-out* data is used for validation only. It is a separate dataset, or a *split* that the run makes itself.
- *Face tokens* encode the reference face. They come from SigLIP or, for trials, are plain pixel ``patches``.
- An *adapter* holds LoRA weights for a base model.
"""

import math
import os
import signal
import traceback
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import TYPE_CHECKING, Annotated, Any, Literal

import typer

from faceloom import config
from faceloom.cli.options import ConfigSource, Overrides, RayAddress, locate_dataset
from faceloom.cli.output import text_console, warn_ignored_options
from faceloom.errors import CheckFailed, UserError
from faceloom.host.launchers import RankLauncher, format_train_command
from faceloom.host.messages.advice import format_next
from faceloom.host.messages.commands import find_free_name, format_command
from faceloom.storage.location import local_path, location
from faceloom.storage.storage_errors import is_of_storage, reason, remedy

if TYPE_CHECKING:
    from faceloom.training.config import TrainConfig
    from faceloom.training.distributed.gpus import HardwareSurvey
    from faceloom.training.job import Job

commands = typer.Typer()


@commands.command(
    "train",
    epilog="Example: faceloom train --data talks --hold-out-people 0.1 --out run",
)
def train(
    data: Annotated[
        list[Path] | None,
        typer.Option(
            "--data",
            metavar="DATASET",
            parser=locate_dataset,
            help="A build or dataset that `faceloom encode` has added latents to. Repeat the option to mix several "
            "datasets in proportion to their sizes.",
        ),
    ] = None,
    out: Annotated[
        Path | None,
        typer.Option(
            "--out", metavar="RUN", parser=location, help="Folder or URL for the run's checkpoints, metrics and logs."
        ),
    ] = None,
    source: ConfigSource = "skyreels_a1",
    overrides: Overrides = None,
    held_out: Annotated[
        Path | None,
        typer.Option(
            "--held-out",
            metavar="DATASET",
            parser=locate_dataset,
            help="A separate build or dataset to validate on. Its footage is excluded from training.",
        ),
    ] = None,
    resume: Annotated[
        bool,
        typer.Option(
            "--resume",
            help="Resume from the run's last checkpoint, or start the run if there is none. The run's saved "
            "configuration and datasets are used unless you pass --config or --data.",
        ),
    ] = False,
    plan: Annotated[
        bool,
        typer.Option(
            "--plan", help="Estimate the memory, FLOPs and time, report anything that would prevent the run, and exit."
        ),
    ] = False,
    gpus: Annotated[
        int | None,
        typer.Option(
            min=1, help="With --plan, the number of GPUs to plan for. Default: the GPUs that this command would use."
        ),
    ] = None,
    gpu: Annotated[
        str | None,
        typer.Option(
            help="With --plan, the GPU model to plan for, such as A800 or H100. Default: the GPU of this machine or "
            "cluster, or A800 if there is none."
        ),
    ] = None,
    on_ray: Annotated[
        bool, typer.Option("--ray", help="Run the training processes (ranks) on a Ray cluster, with Ray Train.")
    ] = False,
    workers: Annotated[
        int | None,
        typer.Option(
            min=1,
            help="The number of training processes (ranks), each with its own GPU. Without --ray, they run on this machine. "
            "Default: 1, or with --ray one per GPU in the cluster.",
        ),
    ] = None,
    address: RayAddress = None,
    rehearse: Annotated[
        bool,
        typer.Option(
            "--rehearse",
            help="Do a short test run in RUN/rehearsal instead of training. Every stage takes one step, saves a "
            "checkpoint, resumes from it and takes another step.",
        ),
    ] = False,
    mfu: Annotated[
        float | None,
        typer.Option(
            help="With --plan, the model FLOPs utilisation to assume, such as 0.35. A run reports it as the metric "
            "speed/mfu. Default: a guess."
        ),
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
            help="Hold out about this fraction of the first dataset's samples for validation, so that no person is in "
            "both the training and the validation data. If the dataset shows only one person, whole videos or the end "
            "of a video are held out. Default: the value of the run that is continued, or 0.",
        ),
    ] = None,
    context: typer.Context = None,  # type: ignore[assignment]
) -> None:
    """Train the portrait-animation model on encoded datasets, in one process or in several.

    With --config lora, this fine-tunes a trained model with a LoRA adapter, for which one GPU is enough.
    With --config preview, it trains a small model on a CPU, to check whether a dataset teaches lip motion.
    To use several GPUs of this machine, pass --workers.
    For several machines, pass --ray, or start `torchrun -m faceloom.training` with the same options.
    On SIGTERM or Ctrl-C, the run saves a checkpoint and exits with code 143 or 130. With --ray, it exits without saving.
    """
    from faceloom.shards.dataset import RECORD_NAME
    from faceloom.training.job import Job
    from faceloom.training.runs.known_settings import SPLIT_KEY, find_run_record, find_start_record

    if hold_out_people is not None and math.isnan(hold_out_people):
        raise UserError("--hold-out-people needs a fraction, such as 0.1")

    # A resumed run takes its config and datasets from its record, unless the command line names them.
    run_record = find_run_record(out) if resume and out is not None else {}
    if (
        run_record
        and context
        and (config_origin := context.get_parameter_source("source"))
        and config_origin.name == "DEFAULT"
    ):
        source = None

    # The held-out dataset is restored too, unless the user has named both a config and data. A run that split its own
    # data (`SPLIT_KEY`) records one of its training datasets as `held_out`, and keeps its split without this.
    if held_out is None and run_record.get("held_out") and SPLIT_KEY not in run_record and not (source and data):
        held_out = location(run_record["held_out"])
        if not (held_out / RECORD_NAME).exists():
            typer.echo(f"note: {held_out} no longer exists; to validate, pass --held-out", err=True)
            held_out = None
    data = data or [location(root) for root in run_record.get("data", ())]
    settings = _load_settings(source, overrides or (), data, (run_record or find_start_record(start)).get("config", {}))
    if not on_ray:
        # Under torchrun or Slurm, the launcher has already chosen the number of ranks.
        ignored_workers = workers if "RANK" in os.environ and workers != 1 else None
        warn_ignored_options({"--workers": ignored_workers, "--address": address}, "--ray")
        if ignored_workers or workers == 1:
            workers = None
    if plan and os.environ.get("LOCAL_RANK", "0") != "0":  # Under torchrun, print the plan once per machine.
        return

    # A plan with `--gpus` is for hypothetical hardware, so this machine's idle GPUs do not matter.
    if not on_ray and not workers and not (plan and gpus):
        _warn_about_idle_gpus(settings, context)
    if plan:
        if gpus and workers not in (None, gpus):
            typer.echo(f"note: this plan is for --gpus {gpus}; --workers {workers} has no effect on it", err=True)
        # A plan needs no `--out`, so "run" stands in for it. The False says that this is not a rehearsal.
        job = Job(settings, data, out or "run", held_out, resume and out is not None, False, start, hold_out_people)
        cluster = (address or os.environ.get("RAY_ADDRESS") or "local") if on_ray else None
        if workers and not on_ray:
            cluster = "local"
        _print_plan(job, _survey_hardware(job, cluster, workers, out, bool(gpus)), gpus, gpu, mfu)
        return
    warn_ignored_options({"--gpus": gpus, "--gpu": gpu, "--mfu": mfu}, "--plan")
    if resume and out is not None and not data:
        raise UserError(f"{out} contains no run to resume; to start one, pass --data DATASET")
    if not data or out is None:
        raise UserError("faceloom train needs --data DATASET and --out RUN; only --plan works without them")
    from faceloom.training.rehearsal import make_rehearsal_job
    from faceloom.training.runs.split import refuse_validating_on_data

    job = Job(settings, tuple(data), out, held_out, resume, start=start, hold_out_people=hold_out_people)
    refuse_validating_on_data(job)
    if rehearse:
        job = make_rehearsal_job(job)
    if on_ray:
        from faceloom.training.ray_launch import launch
        from faceloom.training.runs.status import describe_status, read_status

        launch(job, address, workers)
        if not rehearse:
            typer.echo(next(describe_status(read_status(job.out))))
    elif workers:
        from faceloom.training.local_launch import launch_local_ranks

        if exit_code := launch_local_ranks(workers, _list_passed_options(context)):
            raise typer.Exit(exit_code)
    else:
        _train_as_rank(job)


def _train_as_rank(job: "Job") -> None:
    """Train in this process, and exit with a code that tells the launcher whether to start the ranks again.

    With several ranks, an error that may come from hardware or storage, and so may not recur, gives
    ``RETRY_EXIT_CODE``. An error that would recur, such as bad input, is raised as in any other command.
    """
    from faceloom.host.slurm import RETRY_EXIT_CODE
    from faceloom.training.distributed.gpus import read_world_sizes
    from faceloom.training.distributed.stop import Stop
    from faceloom.training.failure import find_failure
    from faceloom.training.trainer import train as train_here

    has_peers = read_world_sizes()[0] > 1  # The first value is the total number of ranks.
    if has_peers:
        # Let SIGTERM end the process at once for now. There is nothing to save before the first step, and a Python
        # handler could not run while this rank waits for the others.
        signal.signal(signal.SIGTERM, signal.SIG_DFL)

    try:
        is_complete = train_here(job)
    except Exception as error:
        failure = find_failure(error)
        if not (has_peers and failure and (failure.exit_code == RETRY_EXIT_CODE or failure.is_stop)):
            raise
        if isinstance(error, CheckFailed):  # It has the message of another rank.
            typer.echo(f"error: {error}", err=True)
        elif is_of_storage(error):
            typer.echo(f"error: {reason(error)}; {remedy(error)}", err=True)
        else:
            traceback.print_exception(error)
        raise typer.Exit(failure.exit_code) from None

    # A signal has stopped the run. By the shell's convention, the exit code is 128 plus its number. A rank may stop
    # because another one got the signal, and then assumes SIGTERM.
    if not is_complete:
        raise typer.Exit(128 + (Stop.received or signal.SIGTERM))


def _warn_about_idle_gpus(settings: "TrainConfig", context: typer.Context | None) -> None:
    """Print a note on the first rank if this process, or the launcher that started it, leaves GPUs idle.

    Args:
        context: The parsed command line, from which another command is suggested. It is None if :func:`train` was
            called from Python.
    """
    from faceloom.training.distributed.gpus import describe_idle_gpus, list_visible_gpu_specs, read_world_sizes

    num_ranks, num_local_ranks = read_world_sizes()

    # The number of nodes can be inferred only if the launcher reports the ranks per node, and these divide the total.
    if num_local_ranks is None or num_ranks % num_local_ranks or os.environ.get("RANK", "0") != "0":
        return
    num_nodes = num_ranks // num_local_ranks

    def advise_launch(num_wanted_ranks: int) -> str:
        # On several nodes, keep the user's rendezvous options, which are known to work.
        if context is None or num_nodes > 1:
            return f"start torchrun with --nproc-per-node {num_wanted_ranks // num_nodes}"
        return (
            f"run: {format_train_command(RankLauncher('torchrun', num_wanted_ranks), *_list_passed_options(context))}"
        )

    if note := describe_idle_gpus(
        settings, num_ranks, num_nodes * len(list_visible_gpu_specs()), advise_launch, num_nodes
    ):
        typer.echo(f"note: {note}", err=True)


def _list_passed_options(context: typer.Context) -> list[object]:
    """Return the options that the user passed as command-line words, without those that have no effect under torchrun."""
    words: list[object] = []
    for option in context.command.params:
        name = option.name or ""
        value_origin = context.get_parameter_source(name)
        value = context.params.get(name)
        is_ignored = name in ("workers", "address") or (name in ("gpu", "gpus", "mfu") and not context.params["plan"])
        if value_origin and value_origin.name == "COMMANDLINE" and not is_ignored:
            for item in value if isinstance(value, list | tuple) else [value]:
                words += [option.opts[0]] if item is True else [option.opts[0], item]
    return words


def _survey_hardware(
    job: "Job", cluster: str | None, workers: int | None, out: Path | None, is_hypothetical: bool
) -> "HardwareSurvey":
    """Return the number of ranks that the run would get, the GPU that limits it, and any reason why it could not start.

    Args:
        cluster: The address of the Ray cluster, ``local`` for new ranks on this machine, or None if this process is a rank.
        workers: The value of ``--workers``.
        is_hypothetical: Whether ``--gpus`` sets the number of GPUs to plan for. On this machine, all visible GPUs are
            then considered, and their number is not checked.
    """
    from faceloom.training.distributed.gpus import (
        HardwareSurvey,
        count_ranks,
        find_limiting_gpu,
        list_visible_gpu_specs,
        read_world_sizes,
    )

    if cluster is not None and cluster != "local":
        from faceloom.training.distributed.nodes import survey_cluster

        return survey_cluster(cluster, job, workers, out)
    gpu_specs = list_visible_gpu_specs()
    if cluster is None:
        num_ranks, num_local_ranks = read_world_sizes()
        return HardwareSurvey(
            num_ranks, find_limiting_gpu(gpu_specs if is_hypothetical else gpu_specs[:num_local_ranks])
        )
    survey = HardwareSurvey(workers or len(gpu_specs) or 1, find_limiting_gpu(gpu_specs))
    try:
        if gpu_specs and not is_hypothetical:
            count_ranks(job.config, workers, {"GPU": len(gpu_specs)})
    except UserError as error:
        survey.fault = str(error)
    return survey


def _print_plan(
    job: "Job", survey: "HardwareSurvey", num_gpus: int | None, gpu_model: str | None, mfu: float | None
) -> None:
    """Print the estimated memory and time of a run, a description of its data, and what would keep it from starting.

    Args:
        num_gpus: The number of GPUs to plan for, or None for the survey's number of ranks.
        gpu_model: The GPU to plan for, such as ``H100``. If None, it is the survey's GPU, or else an A800.
        mfu: The model FLOPs utilisation that a run reported, or None to use a guess.
    """
    from faceloom.host.gpu.old_gpus import is_old_gpu_name
    from faceloom.training.data_plan import check_data_opens, describe_data, describe_people, list_missing_data
    from faceloom.training.distributed.gpus import GpuSpec
    from faceloom.training.estimates.display import plan_text
    from faceloom.training.estimates.fit import check_stages_fit, resolve_train_config
    from faceloom.training.estimates.missing_models import list_missing_models, replace_absent_models
    from faceloom.training.estimates.plan import plan
    from faceloom.training.left_out import LeftOutSamples
    from faceloom.training.runs.split import refuse_validating_on_data, resolve_run_split
    from faceloom.training.runs.towers import check_towers

    def warn(fault: object) -> None:
        typer.echo(f"warning: this run cannot start yet: {fault}", err=True)

    # `card` is the GPU that limits the run. If there is none, or the user asks for another model, describe that model
    # by its name alone: its memory is not measured (None), and the name tells whether it is below compute capability
    # 8.0.
    gpu_spec = survey.card
    if gpu_spec is None or gpu_model not in (None, gpu_spec.kind):
        gpu_spec = GpuSpec(gpu_model or "A800", None, is_old_gpu_name(gpu_model or ""))
    if survey.fault:
        warn(survey.fault)

    # Choose the precision for this GPU. In the forecast, a model that this machine lacks counts as CogVideoX-5B-I2V.
    resolved_config = resolve_train_config(job, gpu_spec)
    forecast = plan(
        replace_absent_models(resolved_config), num_gpus or survey.ranks, gpu_spec.kind, mfu=mfu, memory=gpu_spec.memory
    )
    text_console().print(plan_text(forecast))
    try:
        check_stages_fit(job, forecast.config, forecast.machines.gpus, gpu_spec, forecast)
    except UserError as error:
        warn(error)
    missing_data = list(list_missing_data([*job.data, job.held_out]))
    for line in (*list_missing_models(resolved_config), *missing_data):
        typer.echo(f"missing: {line}")
    try:
        if job.data and not missing_data:
            # `drawn` holds the samples on each side of a split that was just made for a new run.
            drawn_split = split.drawn if (split := resolve_run_split(job)) else None
            refuse_validating_on_data(job)
            left_out = LeftOutSamples.from_job(job, drawn_split)
            for line in filter(None, [*(drawn_split.notes if drawn_split else ()), left_out.note]):
                typer.echo(line)
            for line in describe_data(resolved_config, job.data, job.held_out, left_out.data):
                typer.echo(line)
            check_data_opens(job, resolved_config, left_out)
            if note := describe_people(job, split, left_out):
                typer.echo(f"note: {note}")

            # Check that the datasets and the starting weights use the same SigLIP model, without downloading any.
            for line in check_towers(job, weights=False).notes:
                typer.echo(f"note: {line}")
    except UserError as error:  # This is only a warning, because people plan a run before they encode its data.
        warn(error)


def _load_settings(
    config_source: str | None, overrides: Sequence[str], data: Sequence[Path], stored_config: Mapping[str, Any]
) -> "TrainConfig":
    """Load the training config, and choose the kind of face tokens if the config does not set it.

    The kind is that of the stored config or, with the ``pixels`` codec, the one that all datasets have. No kind is
    chosen for the preview model (``model.scratch.preview``).

    Args:
        config_source: The value of ``--config``. If None, the overrides are applied to ``stored_config``.
        stored_config: The config of the run that is resumed or started from, or an empty mapping.
    """
    from faceloom.training.config import TrainConfig
    from faceloom.training.runs.known_settings import choose_face_tokens

    settings = config.load(TrainConfig, config_source, overrides, defaults=() if config_source else [stored_config])
    face_token_kind = config.leaves(stored_config).get("data.face_tokens")
    # Only trial runs adapt to their data. The real model must not get pixel patches as face tokens unless the user
    # asks.
    if not face_token_kind and settings.codec.codec == "pixels":
        face_token_kind = choose_face_tokens(data, settings.data.face_tokens)
    if not face_token_kind or "face_tokens" in settings.data.model_fields_set or settings.model.scratch.preview:
        return settings
    return settings.model_copy(update={"data": settings.data.model_copy(update={"face_tokens": face_token_kind})})


def _refuse_trainer(trainer: str | None) -> None:
    """Raise :class:`UserError` if ``export`` is passed ``--for``, which means that the user wanted ``export-clips``."""
    if trainer is not None:
        raise UserError(
            f"`export` writes a trained model; to export clips, run: faceloom export-clips DATASET --for {trainer} --out DIR"
        )


@commands.command("export", epilog="Example: faceloom export run --out model --verify")
def export(
    checkpoint: Annotated[
        Path,
        typer.Argument(
            metavar="CKPT",
            parser=location,
            help="A checkpoint (RUN/checkpoints/step-N), or a run folder to export its last checkpoint.",
        ),
    ],
    layout: Annotated[
        Literal["release", "diffusers", "adapter"],
        typer.Option(
            help="The format to write. `diffusers` is a standard diffusers transformer, with the other components in "
            "folders next to it. `release` is the format that SkyReels-A1's own code loads. `adapter` writes only the "
            "LoRA adapter of a --config lora run; the other two formats merge it into the weights."
        ),
    ] = "diffusers",
    out: Annotated[
        Path,
        typer.Option("--out", metavar="DIR", parser=local_path, help="Folder to write. It must be empty or not exist."),
    ] = ...,  # type: ignore[assignment]
    ema: Annotated[
        bool, typer.Option("--ema", help="Export the exponential moving average of the trained weights.")
    ] = False,
    verified: Annotated[
        bool,
        typer.Option(
            "--verify",
            help="Read the files back and compare them with the weights in memory. DIR is created only if they match.",
        ),
    ] = False,
    _trainer: Annotated[str | None, typer.Option("--for", hidden=True, is_eager=True, callback=_refuse_trainer)] = None,
) -> None:
    """Export a trained model or LoRA adapter from a checkpoint.

    `faceloom animate` and other programs can load the exported folder. To train an exported model further, pass its folder
    as the setting `model.init`.
    """
    from faceloom.training.export import export as write_export

    result = write_export(checkpoint, layout, out, ema=ema, verify=verified)
    typer.echo(
        f"{out}: step {result.step}, {result.parameters} parameters, {result.trained} of them trained by this run"
    )
    drawing_settings = result.drawings
    typer.echo(
        f"trained on {drawing_settings['backend']} landmarks, with the drawing style {drawing_settings['style']} "
        f"and the frame layout {drawing_settings['layout']}"
    )
    for line in (*result.notes, *([f"verified: {result.verified}"] if result.verified else [])):
        typer.echo(line)
    typer.echo(format_next(_suggest_use(checkpoint, out, layout == "adapter")))


def _suggest_use(checkpoint: Path, out: Path, is_adapter: bool) -> str:
    """Return the command that scores an exported model or, if its run has no held-out data, that animates with it.

    Args:
        checkpoint: The training checkpoint that was exported, or its run.
        out: The folder of the exported model.
        is_adapter: Whether only an adapter was exported, so that the command must also name its base model.
    """
    from faceloom.host.launchers import format_address_option
    from faceloom.splits.next_steps import suggest_animating
    from faceloom.training.run_folder import CHECKPOINTS
    from faceloom.training.runs.known_settings import find_run_record
    from faceloom.training.runs.status import LAUNCHER_KEY

    run = checkpoint
    if not (run / CHECKPOINTS).is_dir():
        # A checkpoint is RUN/checkpoints/step-N. A shorter relative path must be made absolute to find RUN.
        run = (checkpoint if checkpoint.parent.name == CHECKPOINTS else checkpoint.absolute()).parent.parent
    run_record = find_run_record(run)
    base_model = run_record["config"]["model"]["init"] if is_adapter else None
    if run_record.get("held_out"):
        launcher = run_record.get(LAUNCHER_KEY, {})
        address_options = format_address_option(launcher["address"] if launcher.get("kind") == "ray" else None)
        model_options = ("--checkpoint", *((base_model, "--adapter") if is_adapter else ()), out)
        return format_command(
            "evaluate", "--held-out", run, *model_options, "--out", find_free_name("scores"), *address_options
        )
    return suggest_animating(base_model, out) if is_adapter else suggest_animating(out)
