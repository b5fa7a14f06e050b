"""``faceloom curate`` and ``faceloom encode``: the Ray runs that make a dataset and its latents.

Both commands check their inputs and make a plan, and then print it (``--plan``) or run it on pools of Ray workers. They
use these terms:

- A *manifest* lists the clips. To *decide* a clip is to curate it, so that it is kept, rejected or failed.
- A *block* is a group of consecutive clips that are written together.
- A *layer* is a group of sample fields, such as latents, with its own tars.
- The *driver* is the process that runs the command. Its *job* is a lock file that records the command's state.
"""

from contextlib import nullcontext
from functools import partial
from pathlib import Path
from typing import Annotated

import typer

from faceloom import config
from faceloom.cli.answers import print_json, text_console, warn_ignored_options
from faceloom.cli.options import (
    ConfigSource,
    DatasetFolder,
    LimitOption,
    LogFile,
    MeasuresOption,
    Overrides,
    PlanOnly,
    PlanSampleOption,
    RayAddress,
    RepairOption,
    RetryFailed,
)
from faceloom.host.messages.advice import filter_advice, format_next
from faceloom.host.messages.commands import format_command
from faceloom.runtime import logs
from faceloom.runtime.nodes.needs import require_on_nodes
from faceloom.storage.location import location
from faceloom.storage.transfers import attempts

commands = typer.Typer()
encode_commands = typer.Typer()


@commands.command("curate", epilog="Example: faceloom curate --config demo --manifest demo.parquet --out dataset")
def curate(
    manifest: Annotated[
        Path,
        typer.Option(
            "--manifest",
            metavar="FILE",
            parser=location,
            help="Path or URL of a manifest (the table of input videos) written by `faceloom ingest`.",
        ),
    ],
    out: Annotated[
        Path,
        typer.Option(
            "--out",
            metavar="DIR",
            parser=location,
            help="Output folder or URL. If it holds an unfinished run, that run is resumed. If it holds a complete "
            "dataset, new videos are added to it.",
        ),
    ],
    source: ConfigSource = None,
    overrides: Overrides = None,
    plan: PlanOnly = False,
    sample: PlanSampleOption = None,
    as_json: Annotated[bool, typer.Option("--json", help="With --plan, print JSON instead of text.")] = False,
    limit: LimitOption = None,
    fix_sync: Annotated[
        bool,
        typer.Option(
            "--fix-sync",
            help="Shift the audio of samples in which it is out of sync with the lips, even if the config turns that off.",
        ),
    ] = False,
    address: RayAddress = None,
    log_file: LogFile = None,
    measures: MeasuresOption = None,
    retry_failed: RetryFailed = False,
    repair: RepairOption = False,
) -> None:
    """Filter the videos in a manifest, and write the samples as WebDataset shards with checksums.

    This is the middle step of `faceloom build`, with the same settings. Most users should run `build` instead.
    """
    from faceloom.builder.recipe import BuildRecipe
    from faceloom.builder.request import read_settings
    from faceloom.curation.execution.workload import describe_curation
    from faceloom.curation.manifest.clips import open_manifest
    from faceloom.curation.outcome_tables import outcome_table
    from faceloom.curation.planning.advice import advice
    from faceloom.curation.planning.display import plan_rows, plan_table
    from faceloom.curation.planning.hardware import ClusterHardware
    from faceloom.curation.planning.lengths import LengthReadOptions
    from faceloom.curation.planning.model_files import fetch_large_models, select_fixed_weights, weights
    from faceloom.curation.planning.notes import plan_notes
    from faceloom.curation.planning.revisions import find_failed_clips, plan_revision
    from faceloom.curation.preflight import pool_sizes, prepare_plan
    from faceloom.curation.repair.run import repair_blocks
    from faceloom.curation.rules.idle import describe_ineffective_settings
    from faceloom.curation.run import Runner
    from faceloom.duplicates.best_copies import choose_best_copies
    from faceloom.runtime.cluster import connect
    from faceloom.runtime.nodes import foreseen
    from faceloom.runtime.nodes.outside import refuse_external_driver
    from faceloom.runtime.progress import progress_display
    from faceloom.shards.contents.clips import ClipTable
    from faceloom.shards.decisions.places import list_committed_parts
    from faceloom.shards.repair.damage import find_damaged_blocks
    from faceloom.storage.runs import run_as_driver
    from faceloom.weights.node_models import bring_to_node

    if not plan:
        warn_ignored_options({"--sample": sample, "--json": as_json or None}, "--plan")
    console = text_console(stderr=plan and as_json)
    all_overrides = [*(overrides or ()), *(["sound.fix_sync=true"] if fix_sync else [])]
    recipe = BuildRecipe(config=source, overrides=all_overrides, measures=measures or ())
    stored_settings = read_settings(out)
    settings = recipe.make_config(begun=stored_settings)
    for note in describe_ineffective_settings(settings, builds=False):
        typer.echo(note, err=True)
    refuse_external_driver(address)

    # `attempts` retries failed transfers, and `run_as_driver` waits up to `wait_s` for an outage of the storage to end.
    # A plain `--plan` fetches no models. With `--sample`, it really curates some clips, and so needs models and a
    # cluster.
    with attempts(settings.storage), nullcontext() if plan else run_as_driver(settings.storage.wait_s):
        if not plan or sample:
            fetch_large_models(settings)

        # Blocks without a record can be recognised only by the settings that the hardware chose for them.
        if stored_settings is None and list_committed_parts(out):
            settings = recipe.make_config(ClusterHardware.from_cluster(address))

        # Missing files and tars of the wrong size are always looked for. `--repair` also checks every byte.
        if not plan and (damaged_blocks := find_damaged_blocks(out, thorough=repair)):
            settings = recipe.make_config(ClusterHardware.from_cluster(address), stored_settings)
            with progress_display(console, "repairing") as report_progress:
                repair_lines = repair_blocks(
                    out, damaged_blocks, settings, [open_manifest(manifest)], address, report_progress
                )
            console.print("\n".join(repair_lines), highlight=False, soft_wrap=True)

        # Failed clips and changed files are processed in a *revision*, whose new results replace their old ones.
        failed_clips = find_failed_clips(out, open_manifest(manifest), limit) if retry_failed else []
        plan_with = partial(
            prepare_plan,
            manifest_path=manifest,
            out=out,
            limit=limit,
            reading=LengthReadOptions(store_in=None if plan else out, join=partial(foreseen.join_if_running, address)),
            revision=plan_revision(out, clips=failed_clips),
        )
        curation_plan = plan_with(settings)

        # The plan has checked the output, so its ledger can now be compared with the files.
        if curation_plan.done:
            from faceloom.builder.sources.run import find_changed_sources

            changed_sources, change_notes = find_changed_sources(out, open_manifest(manifest), limit)
            for note in change_notes:
                console.print(note, highlight=False, markup=False, soft_wrap=True)
            if changed_sources:
                plan_with = partial(plan_with, revision=plan_revision(out, changed_sources, failed_clips))
                curation_plan = plan_with(settings)
        if curation_plan.finished and not plan:
            for note in plan_notes(curation_plan, settings):
                console.print(f"note: {note}", highlight=False, soft_wrap=True)
            num_clips = curation_plan.manifest.count(limit)
            subject_text = (
                f"the video in {manifest} has" if num_clips == 1 else f"all {num_clips} videos in {manifest} have"
            )
            console.print(f"nothing to do: {subject_text} already been processed into {out}")
        else:
            if not plan or sample:
                bring_to_node(select_fixed_weights(settings, is_begun=stored_settings is not None))

            # Only nodes that can reach the output may work. A plan also checks the files of the first remaining clip.
            require_on_nodes("folder", out)
            if plan:
                require_on_nodes("source", *curation_plan.list_first_files())
            resources = (
                foreseen.predict_total_resources(address)
                if plan and not sample
                else connect(address, describe_curation(curation_plan))
            )
            settings = recipe.make_config(ClusterHardware.from_cluster(address), stored_settings)
            curation_plan = plan_with(settings, earlier=curation_plan)
            if not plan or sample:
                bring_to_node(weights(settings))
            workers_per_pool = pool_sizes(settings.run, resources, settings)
            for note in (*plan_notes(curation_plan, settings), *advice(curation_plan.config, resources)):
                console.print(f"note: {note}", highlight=False, soft_wrap=True)
            if plan:
                if not as_json:
                    console.print(plan_table(curation_plan, resources, workers_per_pool))
                sample_budget = None
                if sample:
                    from faceloom.builder.forecast.budget import budget

                    # Curate random clips into a temporary dataset, and estimate the remaining work from them.
                    with progress_display(text_console(stderr=True), "processing a random subset") as report_progress:
                        sample_budget = budget(
                            curation_plan,
                            sample,
                            lambda trial_plan: Runner(trial_plan, workers_per_pool, report_progress).run(),
                        )
                if as_json:
                    estimate_json = sample_budget.as_json() if sample_budget else None
                    print_json(
                        {"plan": plan_rows(curation_plan, resources, workers_per_pool), "estimate": estimate_json}
                    )
                elif sample_budget:
                    console.print(sample_budget.table())
                return
            log_path = log_file or logs.default_file(out, "curate")
            with logs.log_file(log_path, command="curate"), progress_display(console, "curating") as report_progress:
                Runner(curation_plan, workers_per_pool, report_progress).run()

        with console.status("searching for duplicates"):
            choose_best_copies(out, "curate")
        console.print(outcome_table(ClipTable(out).read(["of_clip", "outcome", "rule", "error"])))


@encode_commands.command("encode", epilog="Example: faceloom encode talks --set codec.codec=pixels")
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
    from faceloom.shards.format.unfinished import make_layer_job
    from faceloom.shards.layers import layer_record_path
    from faceloom.training.encoding.plan import check_layer_name

    check_layer_name(layer)
    with nullcontext() if plan else make_layer_job(dataset, "encode", layer, layer_record_path(dataset, layer)):
        return _encode_layer(dataset, source, overrides, layer, plan, address, log_file)


def _encode_layer(
    dataset: Path,
    source: str | None,
    overrides: list[str] | None,
    layer: str,
    plan: bool,
    address: str | None,
    log_file: Path | None,
) -> str | None:
    """Encode the samples that a layer of latents still lacks, and print notes and the outcomes.

    Args:
        source: The value of ``--config``.
        plan: Only print the plan, the estimated time and the missing models.

    Returns:
        The command to suggest next, or None for a plan.
    """
    from faceloom.landmarks.backend import load_backend
    from faceloom.runtime.cluster import connect
    from faceloom.runtime.nodes import foreseen
    from faceloom.runtime.nodes.outside import refuse_external_driver
    from faceloom.runtime.pools.workers import idle_gpus_note
    from faceloom.runtime.progress import progress_display
    from faceloom.shards.contents.table import SampleTable
    from faceloom.shards.dataset import DatasetRecord
    from faceloom.shards.derivation.layer_ledger import read_outcomes
    from faceloom.splits.next_steps import find_layer, find_split_halves
    from faceloom.training.config import EncodeConfig
    from faceloom.training.encoding.display import (
        describe_kept_settings,
        next_command,
        outcome_lines,
        plan_table,
        stand_in_note,
    )
    from faceloom.training.encoding.plan import pool_size, prepare_encode_plan
    from faceloom.training.encoding.run import EncodeRunner
    from faceloom.training.encoding.vae import fetch_vae
    from faceloom.training.estimates.surplus import describe_surplus

    def print_note(note: str) -> None:
        for line in filter_advice([f"note: {note}"]):
            console.print(line, highlight=False, soft_wrap=True)

    console = text_console()
    settings = config.load(EncodeConfig, source, overrides or ())
    if not plan:
        DatasetRecord.load(dataset)  # Report a wrong path before anything is downloaded.
        refuse_external_driver(address)
        fetch_vae(settings.codec)

    # With `is_shown`, missing models are listed in the plan's `lacking` instead of raising an error. The plan's `base`
    # is the dataset's record. Its `config` may differ from `settings`, because a layer that was begun earlier keeps its
    # layout and landmark mode.
    encode_plan = prepare_encode_plan(settings, dataset, layer, is_shown=plan)
    if note := SampleTable(dataset, encode_plan.base).describe_training_subset():
        print_note(f"{note}; all samples are encoded anyway, because the selection can change later")
    for note in describe_kept_settings(encode_plan, settings):
        print_note(note)
    if encode_plan.finished and not plan:
        console.print(f"nothing to do: layer {layer} of {dataset} is complete", highlight=False, soft_wrap=True)
    else:
        # Warn if SkyReels-A1 cannot train on these latents, or if training would never read many of the samples.
        for note in filter(None, (stand_in_note(encode_plan.config), describe_surplus(encode_plan, source))):
            print_note(note)
        if not plan:
            # Missing models are downloaded or reported here, not by workers.
            load_backend(encode_plan.backend, str(dataset))
        require_on_nodes("folder", dataset)
        resources = foreseen.predict_total_resources(address) if plan else connect(address)
        num_workers = pool_size(encode_plan.config.run, resources)
        idle_note = idle_gpus_note(settings.codec.device, settings.run.gpus, resources, "run.gpus")
        # The other codec, `pixels`, runs no model, so idle GPUs are not worth a note.
        if idle_note and settings.codec.codec == "vae":
            print_note(idle_note)
        if plan:
            from faceloom.training.estimates.hours import describe_encoding_time

            console.print(plan_table(encode_plan, resources, num_workers))
            time_text = describe_encoding_time(
                encode_plan.config, encode_plan.samples - encode_plan.samples_done, resources, num_workers
            )
            for line in (f"time: {time_text}", *(f"missing: {model}" for model in encode_plan.lacking)):
                console.print(line, highlight=False, soft_wrap=True)
            return None
        if settings.codec.codec == "vae" and not encode_plan.config.run.gpus:
            from faceloom.host.messages.cpu_time import warn_about_cpu_time
            from faceloom.training.estimates.hours import count_sample_flops

            flops = count_sample_flops(encode_plan.config.codec) * (encode_plan.samples - encode_plan.samples_done)
            warn_about_cpu_time("the VAE", flops, num_workers * encode_plan.config.run.cpus)
        log_path = log_file or logs.default_file(dataset, f"encode.{layer}")
        with (
            logs.log_file(log_path, command="encode", layer=layer),
            progress_display(console, "encoding") as report_progress,
        ):
            EncodeRunner(encode_plan, num_workers, report_progress).run()
    for line in outcome_lines(encode_plan, read_outcomes(dataset, layer, len(encode_plan.parts))):
        console.print(line, highlight=False, soft_wrap=True)

    # If the dataset was split into training and held-out data, suggest encoding a half that still lacks the layer.
    for split_half in find_split_halves(dataset):
        if not find_layer(split_half, layer):
            options = [("--config", source), ("--layer", layer), ("--address", address)]
            options += [("--set", setting) for setting in overrides or ()]
            return format_command("encode", split_half, *(word for option in options if option[1] for word in option))
    return next_command(encode_plan, source, address)
