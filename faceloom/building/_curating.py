"""The step of a build that decides the clips and writes their samples."""

import shutil
from collections.abc import Callable
from pathlib import Path

import pyarrow as pa

from faceloom.building._decisions.steps import mark_dataset_growing
from faceloom.building._exporting import make_precutter
from faceloom.building._prompts.view import ClipFormat
from faceloom.building._setup import BuildSetup
from faceloom.building._sources.relisting import Relisting
from faceloom.curation._pipeline.reuse import ReusableAnalysis
from faceloom.curation.model_files import fetch_large_models
from faceloom.curation.notes import plan_notes
from faceloom.curation.preflight import CurationPlan
from faceloom.curation.run import Runner
from faceloom.managing._lineage.recording import adopt_derivatives
from faceloom.runtime import logs
from faceloom.runtime.progress import progress_display
from faceloom.shards._format.leases import lease_for_writing
from faceloom.shards._side_tables.receipts import kept_out
from faceloom.shards.dataset import RECORD_NAME
from faceloom.storage._whole_files import write_atomic


def run_curation_step(setup: BuildSetup, manifest: Path, begin: Callable[[], None] = lambda: None) -> int:
    """Decide the clips of ``manifest`` that are left. Starts no cluster if there are none.

    ``begin`` is called once nothing can refuse the build. Returns the number of listed clips that ``--limit`` leaves out.
    """
    request = setup.request
    adopt_derivatives(request.dataset)
    for each in setup.earlier:
        each.pass_on_takedowns()
    # Models come before Ray, so that one that cannot be had is reported at once.
    fetch_large_models(setup.config)
    plan = setup.prepare_plan(setup.config, manifest)
    beyond_limit = plan._original_manifest.clips - plan._original_manifest.count(request.limit)
    relisting = Relisting(request, plan, setup.sources)
    setup.print_lines(relisting.describe_changes())
    if plan.finished:
        _store_listing(setup, plan, relisting.seen)
        begin()
        relisting.apply()
        setup.print_lines(f"note: {note}" for note in plan_notes(plan, setup.config))
        work = "do" if request.target is None else "curate"
        which = f"of {request.footage_names}" + (" within --limit" if beyond_limit else "")
        setup.print_lines([f"nothing to {work}: all clips {which} are decided in {request.dataset}"])
        return beyond_limit
    setup.wanted.refuse_without_photos(setup.config)
    setup.prompts.check()
    plan, sizes = setup.join_cluster(manifest, plan)
    _store_listing(setup, plan, relisting.seen)
    if plan.record_name != RECORD_NAME:
        mark_dataset_growing(request.dataset)
    # A sentence depends on the words, so it waits for transcripts that come later.
    view = ClipFormat.from_request(request, setup.options, setup.config) if setup.transcripts is None else None
    captioning = setup.prompts.prepare(view, plan.done)
    begin()
    log = logs.default_file(request.dataset, "curate")
    with logs.log_file(log, command="curate"), progress_display(setup.console, "curating") as report:
        earlier = ReusableAnalysis.from_datasets(*setup.reused) if setup.reused else None
        runner = Runner(plan, sizes, report, earlier, captioning, make_precutter(request, setup.options, plan.config))
        runner.run()
    relisting.apply()
    for each in setup.earlier:
        each.register()
    if request.reuse:
        setup.print_lines(runner._reused.format_summary(request.reused_build_names))
    return beyond_limit


def _store_listing(setup: BuildSetup, plan: CurationPlan, seen: pa.Table) -> None:
    request = setup.request
    for each in setup.earlier:
        each.register()
    with lease_for_writing(plan.out, "build", "build"):
        setup.sources.store_listing(seen)
        if request.footage.absolute() == request.manifest.absolute():
            return
        if taken_down := kept_out(plan.out):
            from faceloom._takedown.beside import write_manifest_without

            write_manifest_without(plan._original_manifest, taken_down, request.manifest)
            return
        with plan._original_manifest.file.open("rb") as listed:
            write_atomic(request.manifest, lambda stream: shutil.copyfileobj(listed, stream))
