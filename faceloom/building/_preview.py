"""``build --plan``: what a run would do, with a forecast or with an estimate from some clips."""

from dataclasses import replace
from typing import TYPE_CHECKING

from rich.text import Text

from faceloom.building._hardware import ClusterHardware
from faceloom.building._setup import BuildSetup
from faceloom.building._sources.relisting import Relisting
from faceloom.curation._pipeline.reuse import ReusableAnalysis
from faceloom.curation._repair.run import format_block_list
from faceloom.curation.display import plan_table
from faceloom.curation.model_files import fetch_large_models
from faceloom.curation.preflight import CurationPlan, PoolSizes
from faceloom.curation.run import Runner
from faceloom.exports._targets.frames import describe_lengths
from faceloom.exports._targets.sizes import format_sizes
from faceloom.runtime._nodes.needs import require_on_nodes
from faceloom.runtime._tasks import is_connected
from faceloom.runtime.progress import progress_display
from faceloom.shards._repairing.damage import find_damaged_blocks
from faceloom.weights import hub

if TYPE_CHECKING:
    from faceloom.building.budget import Budget


def show_plan(setup: BuildSetup, machine: str | None, hours: float | None) -> None:
    """Print what a run would do, a forecast, and the missing models. Writes no file and downloads no model.

    ``machine`` and ``hours`` are those of the command: other hardware, and another amount of such footage.
    """
    from faceloom.building._forecast.display import format_forecast
    from faceloom.building._forecast.machines import parse_machine_spec

    other = None if machine is None else parse_machine_spec(machine)
    if damaged := find_damaged_blocks(setup.request.dataset, thorough=setup.request.repair):
        setup.print_lines([f"to be repaired first: {format_block_list(damaged)}; the rest can be planned afterwards"])
        return
    require_on_nodes("folder", setup.request.dataset)
    with setup.temporary_manifest(downloads=False) as manifest:
        setup.prompts.check(downloads=False)
        plan, sizes = setup.fit_plan(manifest, None, other)
        if is_connected():
            require_on_nodes("source", *plan._list_first_files())
        _print_plan(setup, _add_siglip(plan), sizes, other)
        setup.print_lines(setup.neighbours.format_plan_lines())
        hardware = other or ClusterHardware.from_cluster(setup.request.address)
        setup.print_lines(format_forecast(setup.request, setup.options, plan, hardware, sizes, hours))
        setup.print_lines(f"missing: {model}" for model in plan._lacking)


def estimate_build_cost(setup: BuildSetup, clips: int) -> "Budget":
    """Decide so many ``clips``, drawn from those that are left, and print the plan and what curating all will take.

    A piece of a long video counts as a clip. Nothing of them stays in the output.
    """
    from faceloom.building.budget import budget

    with setup.temporary_manifest() as manifest:
        fetch_large_models(setup.config)
        setup.prompts.check(downloads=False)
        setup.wanted.refuse_without_photos(setup.config)
        plan, sizes = setup.join_cluster(manifest, setup.prepare_plan(setup.config, manifest, stores=False))
        _print_plan(setup, plan, sizes)
        earlier = ReusableAnalysis.from_datasets(*setup.reused) if setup.reused else None
        with progress_display(setup.console, "deciding a sample") as report:
            estimated = budget(plan, clips, lambda trial: Runner(trial, sizes, report, earlier).run())
    setup.console.print(estimated.table())
    if setup.request.target is not None:
        setup.print_lines(["note: the estimate is for the dataset; the export takes more time and space"])
    return estimated


def _add_siglip(plan: CurationPlan) -> CurationPlan:
    """``plan`` with SigLIP among its downloads, if this machine lacks that."""
    model = plan.config.face.siglip_model
    is_absent = plan.config.face.encoder == "siglip" and hub.is_id(model) and hub.cached(model) is None
    return replace(plan, to_fetch=(*plan.to_fetch, model)) if is_absent else plan


def _print_plan(setup: BuildSetup, plan: CurationPlan, sizes: PoolSizes, other: ClusterHardware | None = None) -> None:
    request = setup.request
    table = plan_table(plan, setup.count_resources(other), sizes)
    if plan._before is not None:
        relisting = Relisting(request, plan, setup.sources)
        setup.print_lines(relisting.describe_changes())
        for name, counts in {"sources": setup.sources.counts, "rows": relisting.count_changes()}.items():
            table.add_row(name, ", ".join(f"{count:,} {what}" for what, count in counts.items()))
    if options := setup.options:
        shape = f"; {options.size}, {options.framing}" if options.size else ""
        shape += f"; {format_sizes([options.small_size])} for small videos" if options.small_size else ""
        shape += f"; {options.selection}" if options.selection else ""
        table.add_row(
            "export", Text(f"{request.export}: {describe_lengths(options.frames)} frames for {request.target}{shape}")
        )
    if prompts := setup.prompts.describe():
        table.add_row("prompts", Text(prompts))
    if request.person:
        table.add_row("person", Text(setup.wanted.describe(plan.config)))
    if setup.transcripts is not None:
        table.add_row("words", "samples without a transcript get one")
    setup.console.print(table)
