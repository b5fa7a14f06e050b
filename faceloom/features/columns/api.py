"""Define ``faceloom.measure``, and the steps that the command ``faceloom measure`` shares with it."""

from collections.abc import Mapping, Sequence
from contextlib import ExitStack
from pathlib import Path

from faceloom.curation.audio.other_voices import describe_other_voices
from faceloom.curation.measure.base import Measure
from faceloom.errors import UserError
from faceloom.features.columns.plan import MeasurePlan, prepare_measure_plans
from faceloom.features.columns.result import Measured, format_repack_command
from faceloom.features.columns.runner import MeasureRunner
from faceloom.features.replacement_job import make_replacement_job
from faceloom.runtime.calls import api_call_context, expand_path, format_overrides
from faceloom.runtime.jobs.state import job_path, remove_ended_job
from faceloom.shards.derivation.command import SampleCommand
from faceloom.shards.format.dataset_path import find_dataset
from faceloom.shards.format.unfinished import get_measure_job_name


def measure(
    dataset: str | Path,
    measures: Sequence[str | Measure | type[Measure]],
    *,
    config: str | Path | None = None,
    settings: Mapping[str, object] | None = None,
    replace: bool = False,
    address: str | None = None,
    quiet: bool = False,
) -> dict[str, Measured]:
    """Run measures on the samples of a finished dataset, and add their values to its ledger.

    Repeating the call resumes an interrupted run, and measures the samples that were added since. The arguments
    ``config``, ``settings``, ``address`` and ``quiet`` are those of :func:`faceloom.build`.

    Args:
        dataset: A finished dataset, or the build that holds it.
        measures: The measures to run, each as a name, an instance or a class.
        replace: Discard the stored values and measure again. A measure that has changed needs this.

    Returns:
        The result of each measure, by its name.

    Raises:
        UserError: With the cause of the problem and its remedy.
    """
    measure_list = [measures] if isinstance(measures, str | Measure | type) else list(measures)
    if not measure_list:
        raise UserError("measures is empty; pass at least one measure")
    config_path = None if config is None else str(expand_path(config))
    with api_call_context(quiet) as console:
        root = find_dataset(expand_path(dataset))
        plans = prepare_measure_plans(root, measure_list, config_path, format_overrides(settings), replace=replace)
        return run_measure_plans(plans, SampleCommand(console, address))


def run_measure_plans(plans: Sequence[MeasurePlan], command: SampleCommand) -> dict[str, Measured]:
    """Run one measure after the other, print what each has found, and return the results by name.

    No worker starts unless samples are left to measure. With ``--plan``, the result is empty.

    Args:
        plans: At least one plan. All must be for the same dataset.
    """
    results = {}
    root = plans[0].dataset
    command.fetch_models(plans)

    with ExitStack() as held_jobs:
        for plan in plans:
            name = plan.record.name
            num_workers = 0
            if plan.left:
                resources = command.find_resources(plan)
                num_workers = plan.workers.count(resources)
                if plan.declared.uses_gpu:
                    from faceloom.curation.planning.advice import measures_on_cpus  # imports curation's planner

                    if note := measures_on_cpus(plan.config, resources):
                        command.print_lines(f"note: {note}")
            if command.plan_only:
                added_names = ["vectors"] * plan.record.has_vectors + [column.name for column in plan.record.columns]
                command.print_lines(f"{name}: would add {', '.join(added_names)}")
                command.print_lines(
                    f"  samples to measure: {plan.samples_left:,} of {plan.samples:,}; workers: {num_workers}"
                )
                continue

            # This runs even if no sample is left, because the record may have new thresholds or phrases.
            with command.open_run(plan), command.show_progress(plan) as report:
                record = MeasureRunner(plan, report).run()
            job_name = get_measure_job_name(name)
            if plan.replaces:
                held_jobs.enter_context(make_replacement_job(root, "measure", job_name, plan.replaces))
            else:
                remove_ended_job(job_path(root, job_name))
            results[name] = Measured.of(root, record)
            command.print_lines(*results[name].lines(root))

            # Samples with somebody else's voice get no transcript, so say how many there are.
            if plan.skips_other_voices and (skipped_phrase := describe_other_voices(root)):
                command.print_lines(f"  not transcribed: {skipped_phrase}")
    if repack_command := format_repack_command(root, list(results.values())):
        command.print_lines(
            "to copy the dataset without the samples that could not be measured or fail a threshold, run: "
            f"{repack_command}"
        )
    return results
