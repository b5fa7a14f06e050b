"""``faceloom add``: optical flow, face tokens and vectors for search, for a finished dataset."""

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

    with ExitStack() as jobs:
        ends = {}
        for layer in () if plan else sorted({*layers} & {*ADDED_LAYERS, "search"}):
            record = layer_record_path(dataset, layer) if layer in ADDED_LAYERS else dataset / MEASURES_FOLDER / layer
            job = jobs.enter_context(ExitStack())
            job.enter_context(make_layer_job(dataset, "add", layer, record))
            ends[layer] = job.close
        _add(dataset, layers, source, overrides, plan, address, log_file, phrases, ends)


def _add(
    dataset: Path,
    layers: list[str],
    source: str | None,
    overrides: list[str] | None,
    plan: bool,
    address: str | None,
    log_file: Path | None,
    phrases: list[str] | None,
    ends: Mapping[str, Callable[[], None]],
) -> None:
    """``ends`` has what records that a layer is finished."""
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
        require_on_nodes("folder", dataset)
        return ClusterHardware.from_cluster(address)

    console = text_console()
    say = partial(console.print, highlight=False, soft_wrap=True)
    # All are checked before the first one takes hours.
    plans = {
        layer: prepare(
            dataset,
            layer,
            source,
            overrides or (),
            _fit_flow=lambda asked: choose_flow_defaults(asked, find_hardware()),
            _fit_pools=lambda asked: choose_pool_defaults(asked, find_hardware()),
        )
        for layer in layers
    }
    for prepared in plans.values():
        if not plan and not prepared.finished:
            refuse_external_driver(address)
            bring_to_node(flow_weights(prepared.config))
            fetch_encoder(prepared.config.face)
    for layer, prepared in plans.items():
        settings = prepared.config
        if prepared.finished:
            say(f"nothing to do: {dataset} already has {layer} ({model_words(prepared)})")
        else:
            resources = foreseen.predict_total_resources(address) if plan else connect(address)
            workers = pool_size(settings, resources)
            if note := advice(prepared, resources):
                say(f"note: {note}")
            if plan:
                console.print(plan_table(prepared, resources, workers))
                continue
            say(f"{layer}: {model_words(prepared)}")
            with (
                attempts(settings.storage),
                logs.log_file(log_file or logs.default_file(dataset, f"add.{layer}"), command="add", layer=layer),
                progress_display(console, f"adding {layer}") as report,
            ):
                AddRunner(prepared, workers, report).run()
        if not prepared.in_base:
            for line in summary_lines(dataset, layer, read_outcomes(dataset, layer, len(prepared.parts))):
                say(line)
        if layer in ends:
            ends[layer]()
    if plans and not plan:
        has_gpus = any(each.config.run.flow.gpus for each in plans.values())
        typer.echo(f"next: {suggest_preparing(dataset, source, has_gpus, address)}")
