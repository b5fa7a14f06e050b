"""Define ``faceloom.add``, and the steps that the command ``faceloom add`` shares with it.

Optical flow, face tokens and users' own arrays are stored as layers, and search vectors as a measure.

The code of Faceloom's own layers is imported where it is used, so that adding a user's layer does not wait for it.
"""

from collections.abc import Mapping, Sequence
from contextlib import ExitStack
from dataclasses import dataclass
from pathlib import Path

import pyarrow as pa

from faceloom.curation.measure.layer import Layer
from faceloom.errors import UserError
from faceloom.features.arrays.command import run_own_layer_plans
from faceloom.features.arrays.plan import LayerSpec, plan_own_layers
from faceloom.host.messages.commands import quote_path
from faceloom.runtime.calls import api_call_context, expand_path, format_overrides
from faceloom.shards.derivation.command import SampleCommand
from faceloom.shards.derivation.layer_ledger import collect_outcomes
from faceloom.shards.format.dataset_path import find_dataset
from faceloom.shards.format.own_arrays import OWN_PREFIX
from faceloom.shards.format.unfinished import make_layer_job
from faceloom.shards.layers import layer_record_path
from faceloom.shards.schema import ADDED_LAYERS
from faceloom.shards.side_tables.measures import MEASURES_FOLDER, SEARCH_MEASURE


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
        request = AddRequest(root, specs, config_path, format_overrides(settings), replace=replace)
        stored_names = run_add(request, SampleCommand(console, address))
        return {layer.removeprefix(OWN_PREFIX): collect_outcomes(root, layer) for layer in stored_names}


@dataclass(frozen=True)
class AddRequest:
    """What ``faceloom add`` is asked to add.

    Attributes:
        source: The value of ``--config``.
        overrides: The values of ``--set``.
    """

    dataset: Path
    layers: Sequence[LayerSpec]
    source: str | None = None
    overrides: Sequence[str] = ()
    phrases: Sequence[str] = ()
    replace: bool = False


def run_add(request: AddRequest, command: SampleCommand) -> list[str]:
    """Add the requested layers or search vectors to a dataset, and return the stored names of the layers.

    Raises:
        UserError: If kinds of layers that take different settings are combined, or if a run cannot start or go on.
    """
    dataset = request.dataset
    command_line = f"faceloom add {quote_path(dataset)}"

    # A bare word names one of Faceloom's layers, whereas a class needs a file or a module.
    names = [spec for spec in request.layers if isinstance(spec, str) and not {".", ":", "/"} & set(spec)]
    is_search = set(names) == {SEARCH_MEASURE} and len(names) == len(request.layers)
    if not is_search and (request.phrases or SEARCH_MEASURE in names):
        raise UserError(
            f"search and --phrase cannot be combined with other layers; run them separately: {command_line} search"
        )
    if not names:
        # Plan all layers first, so that a mistake in a later one is reported before the first one has run for hours.
        plans = plan_own_layers(dataset, request.layers, request.source, request.overrides, may_replace=request.replace)
        run_own_layer_plans(plans, command)
        return [plan.record.layer for plan in plans]
    if len(names) < len(request.layers):
        raise UserError(
            "built-in layers and your own layers use different settings, so add the built-in ones separately: "
            f"{command_line} {' '.join(names)}"
        )
    if request.replace:
        raise UserError(
            "--replace applies only to your own layers; to remove a built-in layer, use: faceloom verify --forget"
        )

    with ExitStack() as job_stack:
        # Each layer has its own stack, so that its job can end as soon as that layer is finished.
        finish_job_by_layer = {}
        # `--plan` writes nothing, so it takes no job. Unknown names get none either, and are refused later.
        for layer in () if command.plan_only else sorted({*names} & {*ADDED_LAYERS, SEARCH_MEASURE}):
            # The command writes here first, so a change at this path tells the job that the work has begun.
            record_path = (
                layer_record_path(dataset, layer) if layer in ADDED_LAYERS else dataset / MEASURES_FOLDER / layer
            )
            layer_job = job_stack.enter_context(ExitStack())
            layer_job.enter_context(make_layer_job(dataset, "add", layer, record_path))
            finish_job_by_layer[layer] = layer_job.close
        if not is_search:
            from faceloom.features.layers.command import add_builtin_layers

            return add_builtin_layers(dataset, names, request.source, request.overrides, command, finish_job_by_layer)
        from faceloom.features.search.command import add_search

        add_search(dataset, request.phrases, request.source, request.overrides, command)
        return []
