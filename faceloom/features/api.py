"""Define ``faceloom.add``, and the steps that the command ``faceloom add`` shares with it.

Optical flow, face tokens and users' own arrays are stored as *layers*: groups of sample fields that have their own tar
files. Search vectors are stored as a *measure*, which holds per-sample results. A *job* is a lock file that records the
state of a command, and stays if the command is interrupted, or fails after its work has begun.

This is part of ``building``, because it fits workers and a new flow to the hardware as a build does. The code of
Faceloom's own layers is imported where it is used, so that adding a user's layer does not wait for it.
"""

from collections.abc import Callable, Mapping, Sequence
from contextlib import ExitStack
from dataclasses import dataclass
from functools import cache, partial
from pathlib import Path

import pyarrow as pa
from rich.console import Console

from faceloom.curation.measure.layer import Layer
from faceloom.errors import UserError
from faceloom.features.arrays.command import run_own_layer_plans
from faceloom.features.arrays.plan import LayerSpec, plan_own_layers
from faceloom.host.messages.commands import quote_path
from faceloom.runtime import logs
from faceloom.runtime.calls import api_call_context, expand_path, format_overrides
from faceloom.runtime.cluster import connect
from faceloom.runtime.nodes import foreseen
from faceloom.runtime.nodes.needs import require_on_nodes
from faceloom.runtime.nodes.outside import refuse_external_driver
from faceloom.runtime.progress import progress_display
from faceloom.shards.derivation.layer_ledger import collect_outcomes, read_outcomes, summary_lines
from faceloom.shards.format.finding import find_dataset
from faceloom.shards.format.own_arrays import OWN_PREFIX
from faceloom.shards.format.unfinished import make_layer_job
from faceloom.shards.layers import layer_record_path
from faceloom.shards.schema import ADDED_LAYERS
from faceloom.shards.side_tables.measures import MEASURES_FOLDER, SEARCH_MEASURE
from faceloom.storage.transfers import attempts
from faceloom.weights.node_models import bring_to_node


def add(
    dataset: str | Path,
    layers: Sequence[str | Layer | type[Layer]],
    *,
    config: str | Path | None = None,
    settings: Mapping[str, object] | None = None,
    replace: bool = False,
    address: str | None = None,
    quiet: bool = False,
) -> dict[str, pa.Table]:
    """Compute arrays for each sample of a finished dataset, and store them beside its shards.

    Repeating the call resumes an interrupted run, and computes the samples that were added since. The arguments
    ``config``, ``settings``, ``address`` and ``quiet`` are those of :func:`faceloom.build`.

    Args:
        dataset: A finished dataset, or the build that holds it.
        layers: Your own layers, each as an instance or subclass of :class:`Layer`, or as ``"FILE.py:CLASS"``. A separate
            call may instead add ``"flow"`` and ``"face-tokens"``, or ``"search"``.
        replace: Discard your stored layer and compute it again. A layer that has changed needs this.

    Returns:
        A table for each layer, by its name, with one row per sample. ``outcome`` is ``encoded``, ``skipped`` or
        ``failed``, and ``error`` and ``message`` describe a failure. Search vectors have no table, and neither have flow
        and face tokens that the build has already computed.

    Raises:
        UserError: With the cause of the problem and its remedy.
    """
    specs = [layers] if isinstance(layers, str | Layer | type) else list(layers)
    if not specs:
        raise UserError("layers is empty; pass at least one layer")
    config_path = None if config is None else str(expand_path(config))
    with api_call_context(quiet) as console:
        root = find_dataset(expand_path(dataset))
        request = AddRequest(root, specs, config_path, format_overrides(settings), address, replace=replace)
        return {layer.removeprefix(OWN_PREFIX): collect_outcomes(root, layer) for layer in run_add(request, console)}


@dataclass(frozen=True)
class AddRequest:
    """The arguments of ``faceloom add``.

    Attributes:
        source: The value of ``--config``.
        overrides: The values of ``--set``.
        plan_only: Only print what would be done.
    """

    dataset: Path
    layers: Sequence[LayerSpec]
    source: str | None = None
    overrides: Sequence[str] = ()
    address: str | None = None
    log_file: Path | None = None
    phrases: Sequence[str] = ()
    replace: bool = False
    plan_only: bool = False


def run_add(request: AddRequest, console: Console) -> list[str]:
    """Add the requested layers or search vectors to a dataset, and return the stored names of the layers.

    Raises:
        UserError: If kinds of layers that take different settings are combined, or if a run cannot start or go on.
    """
    dataset = request.dataset
    command = f"faceloom add {quote_path(dataset)}"

    # A bare word names one of Faceloom's layers, whereas a class needs a file or a module.
    names = [spec for spec in request.layers if isinstance(spec, str) and not {".", ":", "/"} & set(spec)]
    is_search = set(names) == {SEARCH_MEASURE} and len(names) == len(request.layers)
    if not is_search and (request.phrases or SEARCH_MEASURE in names):
        raise UserError(
            f"search and --phrase cannot be combined with other layers; run them separately: {command} search"
        )
    if not names:
        return _add_own_layers(request, console)
    if len(names) < len(request.layers):
        raise UserError(
            "built-in layers and your own layers use different settings, so add the built-in ones separately: "
            f"{command} {' '.join(names)}"
        )
    if request.replace:
        raise UserError(
            "--replace applies only to your own layers; to remove a built-in layer, use: faceloom verify --forget"
        )

    with ExitStack() as job_stack:
        # Each layer has its own stack, so that its job can end as soon as that layer is finished.
        finish_job_by_layer = {}
        # `--plan` writes nothing, so it takes no job. Unknown names get none either, and are refused later.
        for layer in () if request.plan_only else sorted({*names} & {*ADDED_LAYERS, SEARCH_MEASURE}):
            # The command writes here first, so a change at this path tells the job that the work has begun.
            record_path = (
                layer_record_path(dataset, layer) if layer in ADDED_LAYERS else dataset / MEASURES_FOLDER / layer
            )
            layer_job = job_stack.enter_context(ExitStack())
            layer_job.enter_context(make_layer_job(dataset, "add", layer, record_path))
            finish_job_by_layer[layer] = layer_job.close
        if not is_search:
            return _add_builtin_layers(request, names, console, finish_job_by_layer)
        from faceloom.features.search.run import add_search

        add_search(
            dataset,
            request.phrases,
            request.source,
            request.overrides,
            console,
            request.address,
            request.log_file,
            plan_only=request.plan_only,
        )
        return []


def _add_own_layers(request: AddRequest, console: Console) -> list[str]:
    """Add the user's own layers, and return their stored names."""
    require_on_nodes("folder", request.dataset)

    # Plan all layers first, so that a mistake in a later one is reported before the first one has run for hours.
    plans = plan_own_layers(
        request.dataset, request.layers, request.source, request.overrides, may_replace=request.replace
    )
    run_own_layer_plans(plans, console, request.address, request.log_file, plan_only=request.plan_only)
    return [plan.record.layer for plan in plans]


def _add_builtin_layers(
    request: AddRequest, names: Sequence[str], console: Console, finish_job_by_layer: Mapping[str, Callable[[], None]]
) -> list[str]:
    """Add optical flow or face tokens, and return the names of those that the base of the dataset does not have already.

    Args:
        finish_job_by_layer: For each layer that has a job, the function that records that the layer is finished.
    """
    from faceloom.curation.face_tokens.encoder import fetch_encoder
    from faceloom.curation.planning.hardware import ClusterHardware, choose_flow_defaults, choose_pool_defaults
    from faceloom.curation.planning.model_files import flow_weights
    from faceloom.features.layers.display import advice, model_words, plan_table
    from faceloom.features.layers.plan import pool_size, prepare
    from faceloom.features.layers.run import AddRunner
    from faceloom.splits.next_steps import advise_on_preparing

    dataset = request.dataset
    address = request.address

    @cache
    def find_hardware() -> ClusterHardware:
        """Return the cluster's hardware. Planning asks for it only if it has to fit settings to the hardware."""
        require_on_nodes("folder", dataset)
        return ClusterHardware.from_cluster(address)

    print_line = partial(console.print, highlight=False, soft_wrap=True)
    # Plan all layers first, so that a mistake in a later one is reported before the first one has run for hours.
    plans_by_layer = {
        layer: prepare(
            dataset,
            layer,
            request.source,
            request.overrides,
            fit_flow=lambda requested_config: choose_flow_defaults(requested_config, find_hardware()),
            fit_pools=lambda requested_config: choose_pool_defaults(requested_config, find_hardware()),
        )
        for layer in names
    }

    # Before any layer starts, check that this process can drive the cluster, and download the models. A plan's config
    # switches on only the model of its own layer.
    for layer_plan in plans_by_layer.values():
        if not request.plan_only and not layer_plan.finished:
            refuse_external_driver(address)
            bring_to_node(flow_weights(layer_plan.config))
            fetch_encoder(layer_plan.config.face)

    for layer, layer_plan in plans_by_layer.items():
        settings = layer_plan.config
        if layer_plan.finished:
            print_line(f"nothing to do: {dataset} already has {layer} ({model_words(layer_plan)})")
        else:
            # For `--plan`, the cluster's resources are only predicted.
            resources = foreseen.predict_total_resources(address) if request.plan_only else connect(address)
            num_workers = pool_size(settings, resources)
            if note := advice(layer_plan, resources):
                print_line(f"note: {note}")
            if request.plan_only:
                console.print(plan_table(layer_plan, resources, num_workers))
                continue
            print_line(f"{layer}: {model_words(layer_plan)}")
            with (
                attempts(settings.storage),
                logs.log_file(
                    request.log_file or logs.default_file(dataset, f"add.{layer}"), command="add", layer=layer
                ),
                progress_display(console, f"adding {layer}") as report_progress,
            ):
                AddRunner(layer_plan, num_workers, report_progress).run()

        # If curation has already stored the same fields, there is no separate layer to summarise.
        if not layer_plan.in_base:
            for line in summary_lines(dataset, layer, read_outcomes(dataset, layer, len(layer_plan.parts))):
                print_line(line)
        if layer in finish_job_by_layer:
            finish_job_by_layer[layer]()
    if plans_by_layer and not request.plan_only:
        has_gpus = any(add_plan.config.run.flow.gpus for add_plan in plans_by_layer.values())
        for line in advise_on_preparing(dataset, request.source, has_gpus, address):
            print_line(line)
    return [layer for layer, layer_plan in plans_by_layer.items() if not layer_plan.in_base]
