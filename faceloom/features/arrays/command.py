"""Add users' own layers to a dataset: the steps of ``faceloom add DIR FILE.py:CLASS``."""

from collections.abc import Sequence
from contextlib import AbstractContextManager, ExitStack, nullcontext

from faceloom.curation.card.card import update_arrays_in_card
from faceloom.errors import UserError
from faceloom.features.arrays.plan import OwnLayerPlan
from faceloom.features.arrays.report import describe_outcomes, describe_plan
from faceloom.features.arrays.runner import OwnLayerRunner
from faceloom.features.replacement_job import make_replacement_job
from faceloom.shards.dataset import DatasetRecord
from faceloom.shards.derivation.command import SampleCommand
from faceloom.shards.format.unfinished import make_layer_job
from faceloom.shards.layers import LAYERS_FOLDER, LayerRecord, layer_record_path
from faceloom.shards.repair.cleanup import discard_layer_or_measure


def run_own_layer_plans(plans: Sequence[OwnLayerPlan], command: SampleCommand) -> None:
    """Compute one layer after the other, and print what became of the samples. A finished layer starts no worker.

    Raises:
        UserError: If a run cannot go on, or if a layer ends without any sample because some have failed.
    """
    command.fetch_models(plans)
    with ExitStack() as held_jobs:
        for plan in plans:
            if plan.finished:
                command.print_lines(f"nothing to do: {plan.dataset} already has {plan.name}")
                if not command.plan_only:
                    # An earlier run may have been killed just before its end, leaving its job and an outdated card.
                    with _start_job(plan, held_jobs):
                        update_arrays_in_card(plan.dataset)
                _report_outcomes(plan, command, ())
                continue

            resources = command.find_resources(plan)
            fitted_plan = plan.with_default_gpus(resources)
            command.print_lines(*describe_plan(fitted_plan, fitted_plan.workers.count(resources)))
            if not command.plan_only:
                _run_plan(fitted_plan, command, held_jobs)


def _start_job(plan: OwnLayerPlan, held_jobs: ExitStack) -> AbstractContextManager[object]:
    """Return the context in which to add a layer. With ``--replace``, its job lasts until ``held_jobs`` is closed."""
    layer = plan.record.layer
    if plan.replaces:
        return nullcontext(held_jobs.enter_context(make_replacement_job(plan.dataset, "add", layer, plan.replaces)))
    return make_layer_job(plan.dataset, "add", layer, layer_record_path(plan.dataset, layer))


def _run_plan(plan: OwnLayerPlan, command: SampleCommand, held_jobs: ExitStack) -> None:
    """Compute the remaining blocks of one layer, list it in the dataset card, and summarise it."""
    root = plan.dataset
    layer = plan.record.layer
    with command.open_run(plan):
        if plan.discards:
            discard_layer_or_measure(root, f"{LAYERS_FOLDER}/{layer}")
        with _start_job(plan, held_jobs):
            with command.show_progress(plan) as report:
                runner = OwnLayerRunner(plan, report)
                runner.run()
            update_arrays_in_card(root)
        _report_outcomes(plan, command, [block for block in plan.blocks if block not in runner.sealed_blocks])


def _report_outcomes(plan: OwnLayerPlan, command: SampleCommand, new_blocks: Sequence[int]) -> None:
    """Print the summary of a finished layer. Raise :class:`UserError` if it has failures and no sample.

    Args:
        new_blocks: The blocks that no earlier summary has covered.
    """
    record = LayerRecord.load(plan.dataset, plan.record.layer, DatasetRecord.load(plan.dataset), may_lag=True)
    has_samples = any(file.samples for file in record.shards)

    # Repeating the command must not turn the failure of a whole layer into a success.
    lines, num_failed = describe_outcomes(plan, record, new_blocks if has_samples else plan.blocks)
    command.print_lines(*lines)
    if num_failed and not has_samples:
        raise UserError(
            f"the layer {plan.name} failed on every sample that it did not skip; fix its code and run the same command "
            "again, or add --replace to retry with unchanged code"
        )
