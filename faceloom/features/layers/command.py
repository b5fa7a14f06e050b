"""Add optical flow or face tokens to a dataset: the steps of ``faceloom add DIR flow face-tokens``."""

from collections.abc import Callable, Mapping, Sequence
from functools import cache
from pathlib import Path

from faceloom.curation.planning.hardware import ClusterHardware, choose_flow_defaults, choose_pool_defaults
from faceloom.features.layers.display import advice, model_words, plan_table
from faceloom.features.layers.plan import prepare
from faceloom.runtime.nodes.needs import require_on_nodes
from faceloom.shards.derivation.command import SampleCommand
from faceloom.shards.derivation.display import summarise_layer
from faceloom.shards.derivation.layer_runner import LayerRunner
from faceloom.splits.next_steps import advise_on_preparing


def add_builtin_layers(
    dataset: Path,
    names: Sequence[str],
    source: str | None,
    overrides: Sequence[str],
    command: SampleCommand,
    finish_job_by_layer: Mapping[str, Callable[[], None]],
) -> list[str]:
    """Add optical flow or face tokens, and return the names of those that the base of the dataset does not have already.

    Args:
        source: The value of ``--config``.
        overrides: The values of ``--set``.
        finish_job_by_layer: For each layer that has a job, the function that records that the layer is finished.
    """

    @cache
    def find_hardware() -> ClusterHardware:
        """Return the cluster's hardware. Planning asks for it only if it has to fit settings to the hardware."""
        require_on_nodes("folder", dataset)
        return ClusterHardware.from_cluster(command.address)

    # Plan all layers first, so that a mistake in a later one is reported before the first one has run for hours.
    plans_by_layer = {
        layer: prepare(
            dataset,
            layer,
            source,
            overrides,
            fit_flow=lambda requested_config: choose_flow_defaults(requested_config, find_hardware()),
            fit_pools=lambda requested_config: choose_pool_defaults(requested_config, find_hardware()),
        )
        for layer in names
    }
    command.fetch_models(plans_by_layer.values())

    for layer, plan in plans_by_layer.items():
        if plan.finished:
            command.print_lines(f"nothing to do: {dataset} already has {layer} ({model_words(plan)})")
        else:
            resources = command.find_resources(plan)
            num_workers = plan.workers.count(resources)
            if note := advice(plan, resources):
                command.print_lines(f"note: {note}")
            if command.plan_only:
                command.console.print(plan_table(plan, resources, num_workers))
                continue
            command.print_lines(f"{layer}: {model_words(plan)}")
            with command.open_run(plan), command.show_progress(plan) as report:
                LayerRunner(plan, report).run()

        # If curation has already stored the same fields, there is no separate layer to summarise.
        if not plan.in_base:
            command.print_lines(*summarise_layer(plan))
        if layer in finish_job_by_layer:
            finish_job_by_layer[layer]()

    if not command.plan_only:
        has_gpus = any(plan.config.run.flow.gpus for plan in plans_by_layer.values())
        command.print_lines(*advise_on_preparing(dataset, source, has_gpus, command.address))
    return [layer for layer, plan in plans_by_layer.items() if not plan.in_base]
