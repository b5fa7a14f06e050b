"""The step of a build that curates the listed videos and writes their samples.

Takedowns from the builds in ``--reuse`` are passed on to this one before anything is curated.

The curation *plan* says which entries there are, and which blocks are ``done``. Its ``original_manifest`` is the
listing before long videos were split into segments. A *relisting* holds the differences between that listing and the
entries that the dataset already has, such as changed labels or entries that are no longer listed. It can be applied
only to a complete dataset.
"""

import shutil
from collections.abc import Callable
from pathlib import Path

import pyarrow as pa

from faceloom.builder.export import choose_clip_format
from faceloom.builder.setup import BuildSetup
from faceloom.builder.sources.list_changes import Relisting
from faceloom.builder.steps.decisions.steps import mark_dataset_growing
from faceloom.curation.manifest.taken_down import write_manifest_without
from faceloom.curation.plan import CurationPlan
from faceloom.curation.planning.model_files import fetch_large_models
from faceloom.curation.planning.notes import plan_notes
from faceloom.lineage.registration import adopt_derivatives
from faceloom.runtime import logs
from faceloom.runtime.progress import progress_display
from faceloom.shards.dataset import RECORD_NAME
from faceloom.shards.format.leases import lease_for_writing
from faceloom.shards.side_tables.receipts import read_takedown_keys
from faceloom.storage.whole_files import write_atomic


def run_curation_step(setup: BuildSetup, manifest: Path, begin: Callable[[], None] = lambda: None) -> int:
    """Curate the entries of ``manifest`` that are not done yet. If there are none, no cluster is started.

    Args:
        begin: Called once the checks that could refuse the curation have passed.

    Returns:
        The number of listed entries that ``--limit`` leaves out.
    """
    request = setup.request

    # Add any missing links between the dataset, its repacked copies and the training runs on them.
    adopt_derivatives(request.dataset)
    for earlier_build in setup.earlier_builds:
        earlier_build.pass_on_takedowns()
    # Fetch the models before starting Ray, so that an unavailable one is reported at once.
    fetch_large_models(setup.config)
    plan = setup.prepare_plan(setup.config, manifest)
    num_beyond_limit = plan.original_manifest.clips - plan.original_manifest.count(request.limit)
    relisting = Relisting(request, plan, setup.sources)
    setup.print_lines(relisting.describe_changes())

    # The dataset is complete and has every listed entry, so only the changes to the listing remain to be stored.
    if plan.finished:
        _store_listing(setup, plan, relisting.new_sources)
        begin()
        relisting.apply()
        setup.print_lines(f"note: {note}" for note in plan_notes(plan, setup.config))
        verb = "do" if request.target is None else "curate"
        footage_label = f"in {request.footage_names}" + (" within --limit" if num_beyond_limit else "")
        setup.print_lines(
            [f"nothing to {verb}: all videos {footage_label} have already been processed into {request.dataset}"]
        )
        return num_beyond_limit

    from faceloom.curation.pipeline.reuse import ReusableAnalysis
    from faceloom.curation.run import Runner

    # Refuse to go on if the build was begun with photos of --person that were not passed again, or if the captioning
    # model cannot be used.
    setup.person_query.refuse_without_photos(setup.config)
    setup.prompts.check()
    plan, pool_sizes = setup.join_cluster(manifest, plan)
    _store_listing(setup, plan, relisting.new_sources)

    # The plan has another record name if it adds entries to a complete dataset.
    if plan.record_name != RECORD_NAME:
        mark_dataset_growing(request.dataset)
    # A generated caption depends on the spoken words, so it must wait if the transcripts are made after curation.
    clip_format = choose_clip_format(setup.export, setup.config) if setup.transcripts is None else None
    captioning = setup.prompts.prepare(clip_format, plan.done)
    begin()

    # Curate. The runner takes over the shots, faces and landmarks that the reused builds have stored. Where possible,
    # it also captions the samples and extracts the export's clips while their data is in memory.
    log_path = logs.default_file(request.dataset, "curate")
    with logs.log_file(log_path, command="curate"), progress_display(setup.console, "curating") as report:
        reusable_analysis = ReusableAnalysis.from_datasets(*setup.reused_datasets) if setup.reused_datasets else None
        early_extractor = setup.export.make_early_extractor(plan.config) if setup.export else None
        runner = Runner(plan, pool_sizes, report, reusable_analysis, captioning, early_extractor)
        runner.run()
    relisting.apply()
    # Register again, because the dataset has an id only now that it is complete.
    for earlier_build in setup.earlier_builds:
        earlier_build.register()
    if request.reuse:
        setup.print_lines(runner.reused.format_summary(request.reused_build_names))
    return num_beyond_limit


def _store_listing(setup: BuildSetup, plan: CurationPlan, seen: pa.Table) -> None:
    """Save the state of the sources, and copy the manifest into the output folder without the entries that were taken down.

    Nothing is copied if the footage is that copy itself. This also registers the new dataset with the builds that it
    reuses.

    Args:
        seen: The new contents of ``sources.parquet``.
    """
    request = setup.request
    for earlier_build in setup.earlier_builds:
        earlier_build.register()
    with lease_for_writing(plan.out, "build", "build"):
        setup.sources.store_listing(seen)
        if request.footage.absolute() == request.manifest.absolute():
            return

        # `read_takedown_keys` returns the keys by which footage that was taken down is recognised. It is false if there
        # are none.
        if taken_down := read_takedown_keys(plan.out):
            write_manifest_without(plan.original_manifest, taken_down, request.manifest)
            return
        with plan.original_manifest.file.open("rb") as manifest_file:
            write_atomic(request.manifest, lambda stream: shutil.copyfileobj(manifest_file, stream))
