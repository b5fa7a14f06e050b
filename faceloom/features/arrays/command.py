"""Add users' own layers to a dataset: the steps of ``faceloom add DIR FILE.py:CLASS``.

A *layer* is a group of sample fields with its own tars, one for each *part* (block of clips). A *job* is a lock file
that records the state of a command, and stays if the command is interrupted, or fails after its work has begun.
"""

from collections.abc import Sequence
from contextlib import AbstractContextManager, ExitStack, nullcontext
from functools import partial
from pathlib import Path

from rich.console import Console

from faceloom.curation.card.card import update_arrays_in_card
from faceloom.errors import UserError
from faceloom.features.arrays.plan import OwnLayerPlan
from faceloom.features.arrays.report import describe_outcomes, describe_plan
from faceloom.features.arrays.run import OwnLayerRunner
from faceloom.features.replacing import make_replacement_job
from faceloom.runtime import logs
from faceloom.runtime.cluster import connect
from faceloom.runtime.nodes import foreseen
from faceloom.runtime.nodes.outside import refuse_external_driver
from faceloom.runtime.progress import progress_display
from faceloom.shards.dataset import DatasetRecord
from faceloom.shards.format.unfinished import make_layer_job
from faceloom.shards.layers import LAYERS_FOLDER, LayerRecord, layer_record_path
from faceloom.shards.repair.discarding import discard_layer_or_measure
from faceloom.storage.transfers import attempts
from faceloom.weights.node_models import bring_to_node


def run_own_layer_plans(
    plans: Sequence[OwnLayerPlan], console: Console, address: str | None, log_file: Path | None, *, plan_only: bool
) -> None:
    """Compute one layer after the other, and print what became of the samples. This connects to Ray only if needed.

    Args:
        address: The address of the Ray cluster.
        log_file: Where to write the log. By default, each layer of a local dataset gets a file of its own.
        plan_only: Only print what would be done.

    Raises:
        UserError: If a run cannot go on, or if a layer ends without any sample because some have failed.
    """
    print_line = partial(console.print, highlight=False, soft_wrap=True)

    # Fetch all models before starting Ray, so that one that cannot be downloaded is reported at once.
    for plan in plans:
        if not plan_only and not plan.finished:
            refuse_external_driver(address)
            bring_to_node(dict.fromkeys(plan.declared.models, f"layers.{plan.name}"))
            plan.declared.fetch()

    with ExitStack() as held_jobs:
        for plan in plans:
            if plan.finished:
                print_line(f"nothing to do: {plan.dataset} already has {plan.name}")
                if not plan_only:
                    # An earlier run may have been killed just before its end, leaving its job and an outdated card.
                    with _start_job(plan, held_jobs):
                        update_arrays_in_card(plan.dataset)
                _report_outcomes(plan, console, ())
                continue

            resources = foreseen.predict_total_resources(address) if plan_only else connect(address)
            fitted_plan = plan.with_default_gpus(resources)
            num_workers = fitted_plan.count_workers(resources)
            print_line("\n".join(describe_plan(fitted_plan, num_workers)))
            if not plan_only:
                _run_plan(fitted_plan, num_workers, console, log_file, held_jobs)


def _start_job(plan: OwnLayerPlan, held_jobs: ExitStack) -> AbstractContextManager[object]:
    """Return the context in which to add a layer. With ``--replace``, its job lasts until ``held_jobs`` is closed."""
    layer = plan.record.layer
    if plan.replaces:
        return nullcontext(held_jobs.enter_context(make_replacement_job(plan.dataset, "add", layer, plan.replaces)))
    return make_layer_job(plan.dataset, "add", layer, layer_record_path(plan.dataset, layer))


def _run_plan(
    plan: OwnLayerPlan, num_workers: int, console: Console, log_file: Path | None, held_jobs: ExitStack
) -> None:
    """Compute the remaining parts of one layer on the connected cluster, list it in the dataset card, and summarise it."""
    root = plan.dataset
    layer = plan.record.layer
    with (
        attempts(plan.config.storage),
        logs.log_file(log_file or logs.default_file(root, f"add.{layer}"), command="add", layer=layer),
    ):
        if plan.discards:
            discard_layer_or_measure(root, f"{LAYERS_FOLDER}/{layer}")
        with _start_job(plan, held_jobs):
            with progress_display(console, f"adding {plan.name}") as report_progress:
                runner = OwnLayerRunner(plan, num_workers, report_progress)
                runner.run()
            update_arrays_in_card(root)
        _report_outcomes(plan, console, [part for part in plan.parts if part not in runner.sealed_parts])


def _report_outcomes(plan: OwnLayerPlan, console: Console, new_parts: Sequence[int]) -> None:
    """Print the summary of a finished layer. Raise :class:`UserError` if it has failures and no sample.

    Args:
        new_parts: The parts that no earlier summary has covered.
    """
    record = LayerRecord.load(plan.dataset, plan.record.layer, DatasetRecord.load(plan.dataset), may_lag=True)
    has_samples = any(file.samples for file in record.shards)

    # Repeating the command must not turn the failure of a whole layer into a success.
    lines, num_failed = describe_outcomes(plan, record, new_parts if has_samples else plan.parts)
    console.print("\n".join(lines), highlight=False, soft_wrap=True)
    if num_failed and not has_samples:
        raise UserError(
            f"the layer {plan.name} failed on every sample that it did not skip; fix its code and run the same command "
            "again, or add --replace to retry with unchanged code"
        )
