"""``faceloom encode``: add the latents that training needs to a finished dataset."""

from contextlib import nullcontext
from pathlib import Path
from typing import TYPE_CHECKING, Annotated

import typer

from faceloom import config
from faceloom.cli.options import ConfigSource, DatasetFolder, LogFile, Overrides, PlanOnly, RayAddress
from faceloom.cli.output import text_console
from faceloom.host.messages.advice import filter_advice, format_next
from faceloom.host.messages.commands import format_command

if TYPE_CHECKING:
    from faceloom.shards.derivation.command import SampleCommand

commands = typer.Typer()


@commands.command("encode", epilog="Example: faceloom encode talks --set codec.codec=pixels")
def encode(
    dataset: DatasetFolder,
    source: ConfigSource = None,
    overrides: Overrides = None,
    layer: Annotated[
        str,
        typer.Option(
            "--layer",
            help="Name of the layer to write: `latents`, or `latents-NAME` to keep several encodings side by side.",
        ),
    ] = "latents",
    plan: PlanOnly = False,
    address: RayAddress = None,
    log_file: LogFile = None,
) -> None:
    """Precompute the latents that `faceloom train` needs.

    Encodes each sample's video, landmark drawings and reference frame, and stores the result in the dataset as a layer (a
    set of extra tar files). Pass the same --config that you will train with.
    """
    if suggested_command := encode_dataset(dataset, source, overrides, layer, plan, address, log_file):
        typer.echo(format_next(suggested_command))


def encode_dataset(
    dataset: Path,
    source: str | None,
    overrides: list[str] | None,
    layer: str = "latents",
    plan: bool = False,
    address: str | None = None,
    log_file: Path | None = None,
) -> str | None:
    """Check the layer's name, and encode a dataset into that layer of latents as a job.

    Args:
        source: The value of ``--config``.
        plan: Only print what would be done. No job is recorded.

    Returns:
        The command to suggest next, or None for a plan.
    """
    from faceloom.shards.derivation.command import SampleCommand
    from faceloom.shards.format.unfinished import make_layer_job
    from faceloom.shards.layers import layer_record_path
    from faceloom.training.encoding.plan import check_layer_name

    check_layer_name(layer)
    command = SampleCommand(text_console(), address, log_file, plan_only=plan)
    with nullcontext() if plan else make_layer_job(dataset, "encode", layer, layer_record_path(dataset, layer)):
        return _encode_layer(dataset, source, overrides, layer, command)


def _encode_layer(
    dataset: Path, source: str | None, overrides: list[str] | None, layer: str, command: "SampleCommand"
) -> str | None:
    """Encode the samples that a layer of latents still lacks, and print notes and the outcomes.

    ``--plan`` prints the plan, the estimated time and the missing models instead.

    Args:
        source: The value of ``--config``.

    Returns:
        The command to suggest next, or None for a plan.
    """
    from faceloom.runtime.nodes.external_driver import refuse_external_driver
    from faceloom.runtime.pools.workers import idle_gpus_note
    from faceloom.shards.contents.table import SampleTable
    from faceloom.shards.dataset import DatasetRecord
    from faceloom.shards.derivation.display import summarise_layer
    from faceloom.shards.derivation.layer_runner import LayerRunner
    from faceloom.splits.next_steps import find_layer, find_split_halves
    from faceloom.training.config import EncodeConfig
    from faceloom.training.encoding.display import describe_kept_settings, next_command, plan_table, stand_in_note
    from faceloom.training.encoding.plan import prepare_encode_plan
    from faceloom.training.encoding.vae import fetch_vae
    from faceloom.training.estimates.surplus import describe_surplus

    def print_note(note: str) -> None:
        command.print_lines(*filter_advice([f"note: {note}"]))

    settings = config.load(EncodeConfig, source, overrides or ())
    if not command.plan_only:
        DatasetRecord.load(dataset)  # Report a wrong path before anything is downloaded.
        refuse_external_driver(command.address)
        fetch_vae(settings.codec)

    # With `is_shown`, missing models are listed in the plan's `missing_models` instead of raising an error. The plan's
    # `config` may differ from `settings`, because a layer that was begun earlier keeps its layout and landmark mode.
    plan = prepare_encode_plan(settings, dataset, layer, is_shown=command.plan_only)
    if note := SampleTable(dataset, plan.base).describe_training_subset():
        print_note(f"{note}; all samples are encoded anyway, because the selection can change later")
    for note in describe_kept_settings(plan, settings):
        print_note(note)
    if plan.finished and not command.plan_only:
        command.print_lines(f"nothing to do: layer {layer} of {dataset} is complete")
    else:
        # Warn if SkyReels-A1 cannot train on these latents, or if training would never read many of the samples.
        for note in filter(None, (stand_in_note(plan.config), describe_surplus(plan, source))):
            print_note(note)
        command.fetch_models([plan])
        resources = command.find_resources(plan)
        num_workers = plan.workers.count(resources)
        idle_note = idle_gpus_note(settings.codec.device, settings.run.gpus, resources, "run.gpus")
        # The other codec, `pixels`, runs no model, so idle GPUs are not worth a note.
        if idle_note and settings.codec.codec == "vae":
            print_note(idle_note)
        if command.plan_only:
            from faceloom.training.estimates.hours import describe_encoding_time

            command.console.print(plan_table(plan, resources, num_workers))
            time_text = describe_encoding_time(plan.config, plan.samples_left, resources, num_workers)
            command.print_lines(f"time: {time_text}", *(f"missing: {model}" for model in plan.missing_models))
            return None
        if settings.codec.codec == "vae" and not plan.config.run.gpus:
            from faceloom.host.messages.cpu_time import warn_about_cpu_time
            from faceloom.training.estimates.hours import count_sample_flops

            flops = count_sample_flops(plan.config.codec) * plan.samples_left
            warn_about_cpu_time("the VAE", flops, num_workers * plan.config.run.cpus)
        with command.open_run(plan), command.show_progress(plan) as report:
            LayerRunner(plan, report).run()
    command.print_lines(*summarise_layer(plan))

    # If the dataset was split into training and held-out data, suggest encoding a half that still lacks the layer.
    for split_half in find_split_halves(dataset):
        if not find_layer(split_half, layer):
            options = [("--config", source), ("--layer", layer), ("--address", command.address)]
            options += [("--set", setting) for setting in overrides or ()]
            return format_command("encode", split_half, *(word for option in options if option[1] for word in option))
    return next_command(plan, source, command.address)
