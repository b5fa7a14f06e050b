"""``faceloom add``: add optical flow, face tokens or search vectors to a finished dataset.

Flow and face tokens are stored as *layers*: groups of sample fields that have their own tar files. Search vectors are
stored as a *measure*, which holds per-sample results. A *job* is a lock file that records the state of a command, and
stays if the command is interrupted, or fails after its work has begun.
"""

from collections.abc import Callable, Mapping
from contextlib import ExitStack
from functools import cache, partial
from pathlib import Path
from typing import Annotated

import typer

from faceloom.cli.answers import text_console
from faceloom.cli.options import ConfigSource, DatasetFolder, LogFile, Overrides, PlanOnly, RayAddress
from faceloom.errors import UserError
from faceloom.host._commands import quote_path
from faceloom.runtime import logs
from faceloom.runtime._nodes.needs import require_on_nodes
from faceloom.storage.transfers import attempts

commands = typer.Typer()


@commands.command("add", epilog="Example: faceloom add talks flow face-tokens")
def add(
    dataset: DatasetFolder,
    layers: Annotated[
        list[str], typer.Argument(metavar="LAYER...", help="What to add: flow, face-tokens, or both; or search.")
    ],
    source: ConfigSource = None,
    overrides: Overrides = None,
    plan: PlanOnly = False,
    address: RayAddress = None,
    log_file: LogFile = None,
    phrases: Annotated[
        list[str] | None,
        typer.Option(
            "--phrase",
            metavar="NAME=TEXT",
            help="Keep the search for TEXT as the column search_NAME; NAME= removes it. May be repeated.",
        ),
    ] = None,
) -> None:
    """Add optical flow, SigLIP face tokens or vectors for search to a finished dataset, from its shards alone.

    The settings are those of `faceloom curate`. Like `faceloom build`, it fits workers and a new flow to the hardware.
    Search takes measures.search.model, run.face.* and run.measure.gpus; later builds extend it.
    """
    from faceloom.shards._format.unfinished import make_layer_job
    from faceloom.shards._side_tables.measures import MEASURES_FOLDER
    from faceloom.shards.layers import layer_record_path
    from faceloom.shards.schema import ADDED_LAYERS

    with ExitStack() as job_stack:
        # Each layer has its own stack, so that its job can end as soon as that layer is finished.
        finish_job_by_layer = {}
        # `--plan` writes nothing, so it takes no job. Unknown names get none either, and are refused later.
        for layer in () if plan else sorted({*layers} & {*ADDED_LAYERS, "search"}):
            # The command writes here first, so a change at this path tells the job that the work has begun.
            record_path = (
                layer_record_path(dataset, layer) if layer in ADDED_LAYERS else dataset / MEASURES_FOLDER / layer
            )
            layer_job = job_stack.enter_context(ExitStack())
            layer_job.enter_context(make_layer_job(dataset, "add", layer, record_path))
            finish_job_by_layer[layer] = layer_job.close
        _add_layers(dataset, layers, source, overrides, plan, address, log_file, phrases, finish_job_by_layer)


def _add_layers(
    dataset: Path,
    layers: list[str],
    source: str | None,
    overrides: list[str] | None,
    plan: bool,
    address: str | None,
    log_file: Path | None,
    phrases: list[str] | None,
    finish_job_by_layer: Mapping[str, Callable[[], None]],
) -> None:
    """Add layers or search vectors to a dataset. The arguments are those of :func:`add`, except for the last.

    Args:
        source: The value of ``--config``.
        plan: Only print what would be done.
        finish_job_by_layer: For each layer that has a job, the function that records that the layer is finished.

    Raises:
        UserError: If ``search`` or a search phrase is combined with another layer.
    """
    if set(layers) == {"search"}:
        from faceloom.managing.adding._search.run import add_search

        add_search(dataset, phrases or (), source, overrides or (), text_console(), address, log_file, plan_only=plan)
        return
    if phrases or "search" in layers:
        raise UserError(
            f"search and its --phrase need a command of their own: faceloom add {quote_path(dataset)} search"
        )
    from faceloom.building._hardware import ClusterHardware, choose_flow_defaults, choose_pool_defaults
    from faceloom.curation.face_tokens._face_tokens import fetch_encoder
    from faceloom.curation.model_files import flow_weights
    from faceloom.managing._next_steps import suggest_preparing
    from faceloom.managing.adding.display import advice, model_words, plan_table
    from faceloom.managing.adding.plan import pool_size, prepare
    from faceloom.managing.adding.run import AddRunner
    from faceloom.runtime._nodes import foreseen
    from faceloom.runtime._nodes.outside import refuse_external_driver
    from faceloom.runtime.cluster import connect
    from faceloom.runtime.progress import progress_display
    from faceloom.shards._deriving.layer_ledger import read_outcomes, summary_lines
    from faceloom.weights.node_models import bring_to_node

    @cache
    def find_hardware() -> ClusterHardware:
        """Return the cluster's hardware. Planning asks for it only if it has to fit settings to the hardware."""
        require_on_nodes("folder", dataset)
        return ClusterHardware.from_cluster(address)

    console = text_console()
    print_line = partial(console.print, highlight=False, soft_wrap=True)
    # Plan all layers first, so that a mistake in a later one is reported before the first one has run for hours.
    plans_by_layer = {
        layer: prepare(
            dataset,
            layer,
            source,
            overrides or (),
            _fit_flow=lambda requested_config: choose_flow_defaults(requested_config, find_hardware()),
            _fit_pools=lambda requested_config: choose_pool_defaults(requested_config, find_hardware()),
        )
        for layer in layers
    }

    # Before any layer starts, check that this process can drive the cluster, and download the models. A plan's config
    # switches on only the model of its own layer.
    for layer_plan in plans_by_layer.values():
        if not plan and not layer_plan.finished:
            refuse_external_driver(address)
            bring_to_node(flow_weights(layer_plan.config))
            fetch_encoder(layer_plan.config.face)

    for layer, layer_plan in plans_by_layer.items():
        settings = layer_plan.config
        if layer_plan.finished:
            print_line(f"nothing to do: {dataset} already has {layer} ({model_words(layer_plan)})")
        else:
            # For `--plan`, the cluster's resources are only predicted.
            resources = foreseen.predict_total_resources(address) if plan else connect(address)
            num_workers = pool_size(settings, resources)
            if note := advice(layer_plan, resources):
                print_line(f"note: {note}")
            if plan:
                console.print(plan_table(layer_plan, resources, num_workers))
                continue
            print_line(f"{layer}: {model_words(layer_plan)}")
            with (
                attempts(settings.storage),
                logs.log_file(log_file or logs.default_file(dataset, f"add.{layer}"), command="add", layer=layer),
                progress_display(console, f"adding {layer}") as report_progress,
            ):
                AddRunner(layer_plan, num_workers, report_progress).run()

        # If curation has already stored the same fields, there is no separate layer to summarise.
        if not layer_plan.in_base:
            for line in summary_lines(dataset, layer, read_outcomes(dataset, layer, len(layer_plan.parts))):
                print_line(line)
        if layer in finish_job_by_layer:
            finish_job_by_layer[layer]()
    if plans_by_layer and not plan:
        has_gpus = any(add_plan.config.run.flow.gpus for add_plan in plans_by_layer.values())
        typer.echo(f"next: {suggest_preparing(dataset, source, has_gpus, address)}")
