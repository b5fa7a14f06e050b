"""``faceloom.measure``, and the steps that the command shares with it."""

from collections.abc import Mapping, Sequence
from functools import partial
from pathlib import Path

from rich.console import Console

from faceloom.curation.measure.base import Measure
from faceloom.curation.preflight import measures_on_cpus
from faceloom.errors import UserError
from faceloom.managing._other_voices import describe_other_voices
from faceloom.managing.adding._columns.plan import MeasurePlan, prepare_measure_plans
from faceloom.managing.adding._columns.result import Measured, format_repack_command
from faceloom.managing.adding._columns.run import MeasureRunner
from faceloom.runtime import logs
from faceloom.runtime._calls import api_call_context, expand_path, format_overrides
from faceloom.runtime._nodes import foreseen
from faceloom.runtime._nodes.needs import require_on_nodes
from faceloom.runtime._nodes.outside import refuse_external_driver
from faceloom.runtime.cluster import connect
from faceloom.runtime.progress import progress_display
from faceloom.shards._format.finding import find_dataset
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
    """Measure the samples of a finished build or ``dataset``, and add the values to its ledger. Returns the results by name.

    The same call resumes, and measures samples that were added. A measure that has changed needs ``replace``. The other
    arguments are those of :func:`faceloom.build`. Raises :class:`faceloom.errors.UserError` with the cause and the remedy.
    """
    given = [measures] if isinstance(measures, str | Measure | type) else list(measures)
    if not given:
        raise UserError("measures is empty; give at least one")
    source = None if config is None else str(expand_path(config))
    with api_call_context(quiet) as console:
        return run_measure_plans(
            prepare_measure_plans(
                find_dataset(expand_path(dataset)), given, source, format_overrides(settings), replace=replace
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
    """Run one measure after the other, and print what they found. Ray is used only if samples are left to measure."""
    say = partial(console.print, highlight=False, soft_wrap=True)
    results = {}
    root = plans[0].dataset
    require_on_nodes("folder", root)
    # Before Ray, so that a model that cannot be downloaded is reported at once.
    for plan in plans:
        if plan.left and not plan_only:
            refuse_external_driver(address)
            bring_to_node(dict.fromkeys(plan.own.models, f"measures.{plan.record.name}"))
            plan.own.fetch()
    for plan in plans:
        name = plan.record.name
        workers = 0
        if plan.left:
            resources = foreseen.predict_total_resources(address) if plan_only else connect(address)
            workers = plan.pool_size(resources)
            if plan.own.uses_gpu and (note := measures_on_cpus(plan.config, resources)):
                say(f"note: {note}")
        if plan_only:
            added = ["vectors"] * plan.record.has_vectors + [column.name for column in plan.record.columns]
            say(f"{name}: would add {', '.join(added)}")
            say(f"  samples to measure: {plan.samples_left:,} of {plan.samples:,}; workers: {workers}")
            continue
        with (
            attempts(plan.config.storage),
            logs.log_file(log_file or logs.default_file(root, f"measure.{name}"), command="measure"),
            progress_display(console, f"measuring {name}") as report,
        ):
            record = MeasureRunner(plan, report).run()
        results[name] = Measured.of(root, record)
        say("\n".join(results[name].lines(root)))
        if plan.skips_other_voices and (skipped := describe_other_voices(root)):
            say(f"  not transcribed: {skipped}")
    if line := format_repack_command(root, list(results.values())):
        say(f"to drop the samples that failed or break a limit: {line}")
    return results
