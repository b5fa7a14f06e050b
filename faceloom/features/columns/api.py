"""Define ``faceloom.measure``, and the steps that the command ``faceloom measure`` shares with it.

A *measure* is a plug-in that scores samples. Its values become columns of the *ledger*, the dataset's table of per-clip
results, and its *limits* are thresholds on these values.

In a :class:`MeasurePlan`, ``own`` is the measure itself, ``record`` declares the columns that it stores, and ``left``
lists the blocks of clips that are still to be measured. A measure with ``has_vectors`` stores an embedding per sample.
"""

from collections.abc import Mapping, Sequence
from contextlib import ExitStack
from functools import partial
from pathlib import Path

from rich.console import Console

from faceloom.curation.measure.base import Measure
from faceloom.curation.planning.advice import measures_on_cpus
from faceloom.errors import UserError
from faceloom.features.columns.plan import MeasurePlan, prepare_measure_plans
from faceloom.features.columns.result import Measured, format_repack_command
from faceloom.features.columns.run import MeasureRunner
from faceloom.features.other_voices import describe_other_voices
from faceloom.features.replacing import make_replacement_job
from faceloom.runtime import logs
from faceloom.runtime.calls import api_call_context, expand_path, format_overrides
from faceloom.runtime.cluster import connect
from faceloom.runtime.jobs.state import job_path, remove_ended_job
from faceloom.runtime.nodes import foreseen
from faceloom.runtime.nodes.needs import require_on_nodes
from faceloom.runtime.nodes.outside import refuse_external_driver
from faceloom.runtime.progress import progress_display
from faceloom.shards.format.finding import find_dataset
from faceloom.shards.format.unfinished import get_measure_job_name
from faceloom.storage.transfers import attempts
from faceloom.weights.node_models import bring_to_node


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
    """Run measures on the samples of a finished dataset, and add their values to its ledger (the table of per-clip
    results).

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
        return run_measure_plans(
            prepare_measure_plans(
                find_dataset(expand_path(dataset)),
                measure_list,
                config_path,
                format_overrides(settings),
                replace=replace,
            ),
            console,
            address,
        )


def run_measure_plans(
    plans: Sequence[MeasurePlan],
    console: Console,
    address: str | None,
    log_file: Path | None = None,
    *,
    plan_only: bool = False,
) -> dict[str, Measured]:
    """Run one measure after the other, print what each has found, and return the results by name.

    This connects to Ray only if samples are left to measure.

    Args:
        plans: At least one plan. All must be for the same dataset.
        address: The address of the Ray cluster.
        log_file: Where to write the log. By default, each measure of a local dataset gets a file of its own.
        plan_only: Only print what would be done. The result is then empty.
    """
    print_line = partial(console.print, highlight=False, soft_wrap=True)
    results = {}
    root = plans[0].dataset

    # The workers read the samples themselves, so every node of a cluster must see the dataset.
    require_on_nodes("folder", root)
    # Fetch the models before starting Ray, so that one that cannot be downloaded is reported at once.
    for plan in plans:
        if plan.left and not plan_only:
            # Fail before a slow download if this process cannot drive that cluster, for example through Ray Client.
            refuse_external_driver(address)
            bring_to_node(dict.fromkeys(plan.own.models, f"measures.{plan.record.name}"))
            plan.own.fetch()

    with ExitStack() as held_jobs:
        for plan in plans:
            name = plan.record.name
            num_workers = 0
            if plan.left:
                resources = foreseen.predict_total_resources(address) if plan_only else connect(address)
                num_workers = plan.pool_size(resources)
                if plan.own.uses_gpu and (note := measures_on_cpus(plan.config, resources)):
                    print_line(f"note: {note}")
            if plan_only:
                added_names = ["vectors"] * plan.record.has_vectors + [column.name for column in plan.record.columns]
                print_line(f"{name}: would add {', '.join(added_names)}")
                print_line(f"  samples to measure: {plan.samples_left:,} of {plan.samples:,}; workers: {num_workers}")
                continue

            # Use the configured retries for remote storage, and show the progress.
            with (
                attempts(plan.config.storage),
                logs.log_file(log_file or logs.default_file(root, f"measure.{name}"), command="measure"),
                progress_display(console, f"measuring {name}") as report,
            ):
                record = MeasureRunner(plan, report).run()
            job_name = get_measure_job_name(name)
            if plan.replaces:
                held_jobs.enter_context(make_replacement_job(root, "measure", job_name, plan.replaces))
            else:
                remove_ended_job(job_path(root, job_name))
            results[name] = Measured.of(root, record)
            print_line("\n".join(results[name].lines(root)))

            # Samples with somebody else's voice get no transcript, so say how many there are.
            if plan.skips_other_voices and (skipped_phrase := describe_other_voices(root)):
                print_line(f"  not transcribed: {skipped_phrase}")
    if repack_command := format_repack_command(root, list(results.values())):
        print_line(
            "to copy the dataset without the samples that could not be measured or fail a threshold, run: "
            f"{repack_command}"
        )
    return results
