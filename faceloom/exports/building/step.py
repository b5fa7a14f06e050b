"""The step of a build that exports clips for the trainer of ``--for``, or updates the export of an earlier run.

To *extract* a clip is to encode it from its source video, which needs a Ray cluster. An *early clip* is a clip that was
already extracted during curation, while its frames were in memory. The export has the same blocks as the dataset. A
*retrim* is a change that a reviewer made to where a sample lies; it gives new ids to the neighbouring samples, too. A
*twin* is such a sample that the export still has under its old id.

The ``dataset`` in the export's record is the checksum of the dataset as the export knows it. That checksum changes when
the dataset grows or loses footage, but not when a caption or a drop is stored. Each block of the export has a table of
*outcomes*, which says whether each clip was exported, was left out or failed. A *packed* export stores its clips in
tars. A *paired* target learns from pairs of videos, which the file of ``--pairs`` lists.
"""

from collections import Counter
from collections.abc import Callable, Iterator
from pathlib import Path

import pyarrow as pa
import pyarrow.compute as pc
from rich.console import Console

from faceloom.builder.outputs import BuildOutputs
from faceloom.builder.request import BuildRequest
from faceloom.builder.result import ExportSummary
from faceloom.builder.setup import BuildSetup
from faceloom.errors import UserError
from faceloom.exports.clip_ids import ClipIds
from faceloom.exports.clips.checksums import ExportChecksums
from faceloom.exports.clips.early_clips import remove_leftover_early_clips
from faceloom.exports.display import empty_note, outcome_lines
from faceloom.exports.job import EXPORT_JOB_NAME
from faceloom.exports.options import ExportOptions
from faceloom.exports.outcomes import committed_blocks, exported_clips, read_outcomes
from faceloom.exports.plan import ExportPlan, plan_resumed_export, prepare
from faceloom.exports.record import read_record
from faceloom.exports.refusal_cleanup import remove_export_on_refusal
from faceloom.exports.runner import ExportRunner, describe_export, finish_without_extracting
from faceloom.exports.states import ClipExportState
from faceloom.exports.stills import list_stills
from faceloom.exports.targets.frames import format_frames_option
from faceloom.exports.updates.repair import repair_export
from faceloom.exports.updates.sync import sync_with_dataset
from faceloom.host.messages.commands import quote_path
from faceloom.host.messages.plural import pluralize
from faceloom.runtime import logs
from faceloom.runtime.cluster import connect
from faceloom.runtime.failures import failure_lines
from faceloom.runtime.jobs.lease import Lease
from faceloom.runtime.jobs.lease_file import lease_path
from faceloom.runtime.jobs.state import job_path, remove_ended_job
from faceloom.runtime.progress import progress_display
from faceloom.shards.contents.ledger_table import LedgerTable
from faceloom.shards.dataset import DatasetRecord
from faceloom.shards.decisions.decisions import DECISIONS_NAME
from faceloom.shards.decisions.replaced import ReplacedRows
from faceloom.shards.side_tables.analysis import list_analysed_blocks
from faceloom.storage.urls import is_remote


def run_export_step(
    setup: BuildSetup, options: ExportOptions | None, report_progress: Callable[[int, int], None]
) -> ExportSummary:
    """Bring the export up to date, and summarise it. Without ``--for``, only an already existing export is updated.

    Args:
        options: The resolved options, or None without ``--for``.
        report_progress: Called with the number of blocks whose outcomes have been read, and the number of all blocks.
    """
    request = setup.request
    if request.repair:
        setup.print_lines(_repair_existing_export(request.dataset))
    if request.target is None:
        remove_leftover_early_clips(request.dataset)
        lines = sync_existing_export(request.dataset, request.address, selects_people=bool(request.person))
        return ExportSummary(None, [*lines, *_describe_lag(request)])
    assert options is not None

    # If a new export is refused before it has stored a clip, it is removed again.
    with remove_export_on_refusal(request.dataset, request.export):
        plan = prepare(request.dataset, request.export, request.target, options)
        if not finish_without_extracting(plan):
            checksums = _load_checksums(setup)
            if num_copied := _extract_clips(plan, request.address, setup.console, checksums):
                setup.print_lines(
                    [f"copied {pluralize(num_copied, 'exported clip')} from {request.reused_build_names}"]
                )
    remove_leftover_early_clips(request.dataset)  # These belong to clips that the export left out.

    outcome_counts = Counter[str]()

    def iter_counted_outcomes() -> Iterator[pa.Table]:
        """Yield the outcome table of each block, and count its rows on the way."""
        for num_read, table in enumerate(read_outcomes(plan.out, plan.num_blocks), 1):
            # The column `stage` marks the twins. They are not counted.
            is_not_twin = pc.not_equal(table["stage"].fill_null(""), ClipExportState.TWIN)
            outcome_counts.update(table["outcome"].filter(is_not_twin).to_pylist())
            report_progress(num_read, plan.num_blocks)
            yield table

    lines = list(outcome_lines(plan, iter_counted_outcomes()))

    # This run has finished the export, so the job file of an earlier, interrupted export is obsolete.
    remove_ended_job(job_path(request.export, EXPORT_JOB_NAME))
    return ExportSummary(outcome_counts["exported"], lines, outcome_counts["left out"], outcome_counts["failed"])


def _repair_existing_export(dataset: Path) -> list[str]:
    """Check and repair the files of the export beside ``dataset``, if there is one. Return the lines to print."""
    if (export_folder := BuildOutputs.from_dataset(dataset).export) is None:
        return []
    changes = repair_export(dataset, export_folder)
    record = read_record(export_folder)
    status = "all files are intact" if record.complete else "some clips must be exported again"
    return [f"checked the files of {export_folder}: {status}", *changes.iter_notes(record.target)]


def _extract_clips(plan: ExportPlan, address: str | None, console: Console, checksums: ExportChecksums | None) -> int:
    """Run an export plan, and return how many clips could be copied from an earlier build."""
    resources = connect(address, describe_export(plan))
    log_path = logs.default_file(plan.out, "export")
    with logs.log_file(log_path, command="export"), progress_display(console, "exporting") as report:
        runner = ExportRunner(plan, report, checksums)
        runner.run(resources)
    return runner.copied


def _load_checksums(setup: BuildSetup) -> ExportChecksums | None:
    """Load the checksums with which exported clips are reused between builds.

    Returns:
        None if this build neither stores an analysis nor reuses one.
    """
    if not setup.reused_datasets:
        return ExportChecksums.load(setup.request.dataset) if setup.config.run.store_analysis else None

    return ExportChecksums.load(
        setup.request.dataset,
        {
            reused_dataset: export_folder
            for reused_dataset in setup.reused_datasets
            if (export_folder := BuildOutputs.from_dataset(reused_dataset).export)
        },
    )


def _was_retrimmed(dataset: Path, record: DatasetRecord, checksum: str) -> bool:
    """Return whether a reviewer's trims were applied to the dataset since it had ``checksum``.

    If so, an update of the export that extracts nothing would lose the neighbours of those samples.
    """
    # `grown_from` maps an earlier checksum to the number of blocks that the dataset had then. For a checksum that it
    # does not list, the range is empty.
    later_blocks = range(record.grown_from.get(checksum, record.manifest.blocks), record.manifest.blocks)

    # A retrimmed entry gets new rows in a later block. Their column `revision` is a position in `record.revisions`, counted
    # from 1. The blocks are read only if the dataset has any retrimmed rows (`retrimmed_blocks`).
    return bool(ReplacedRows(dataset, record).retrimmed_blocks) and any(
        record.revisions[revision_number - 1].recut
        for _, rows in LedgerTable(dataset, later_blocks).iter_blocks(["revision"])
        if "revision" in rows.column_names
        for revision_number in rows["revision"].drop_null().unique().to_pylist()
    )


def sync_existing_export(dataset: Path, address: str | None, *, selects_people: bool = False) -> list[str]:
    """Update the export of an earlier run during a build without ``--for``, and return the lines to print.

    Added footage alone does not cause any clip to be extracted. Clips are extracted only if the dataset has review
    decisions or people are selected, and the export either covers the whole dataset or would lose clips to a retrim.

    Args:
        selects_people: Whether the build has ``--person``, so that the export must lose everybody else.
    """
    if (export := BuildOutputs.from_dataset(dataset).export) is None:
        return []
    export_record = read_record(export)
    dataset_record = DatasetRecord.load(dataset)
    has_all_blocks = (
        export_record.dataset == dataset_record.checksum
        and len(committed_blocks(export, dataset_record.manifest.blocks)) == dataset_record.manifest.blocks
    )
    may_extract = has_all_blocks or _was_retrimmed(dataset, dataset_record, export_record.dataset)

    # The first branch resumes the export with its saved options. That cannot extract for a paired target, because the pairs
    # are not saved. The second branch extracts nothing: the scope "review" applies takedowns, dropped samples and changed
    # captions, and "all" also changes to the near-duplicates and the choice of people.
    if may_extract and (selects_people or (dataset / DECISIONS_NAME).exists()) and not export_record.target.paired:
        summary, *notes = finish_export(plan_resumed_export(dataset, export), address, unchanged="")
    else:
        with Lease(lease_path(export), "export"):
            changes = sync_with_dataset(dataset, export, "all" if selects_people else "review")
        summary = changes.format_summary()
        notes = list(changes.iter_notes(export_record.target))
    return [f"{export}: {summary}"] * bool(summary) + notes


def finish_export(plan: ExportPlan, address: str | None, unchanged: str) -> list[str]:
    """Carry out an export plan. A cluster is started or joined if a clip must be extracted.

    Within :func:`allow_cluster`, rewriting the tars of a packed export may use a cluster, too.

    Args:
        unchanged: The summary to use if nothing has changed.

    Returns:
        The lines to print. The first summarises the changes.
    """
    # Compare the exported clips before and after, to report how many were added and removed.
    ids_before = ClipIds(clip for clip, _ in exported_clips(plan.out, committed_blocks(plan.out, plan.num_blocks)))
    must_extract = not finish_without_extracting(plan)
    if must_extract:
        _extract_as_recorded(plan, address)
    ids_after = ClipIds(clip for clip, _ in exported_clips(plan.out, range(plan.num_blocks)))
    tables = read_outcomes(plan.out, plan.num_blocks) if must_extract else ()
    failed_rows = [row for table in tables for row in table.filter(pc.equal(table["outcome"], "failed")).to_pylist()]

    # `plan.changes` holds what planning has already changed in the export. If the export ends up with neither clips nor
    # still images, and a reviewer has dropped some samples, a note says so.
    return [
        plan.changes.format_summary(ids_after.count_outside(ids_before), ids_before.count_outside(ids_after))
        or unchanged,
        *plan.changes.iter_notes(plan.target),
        *failure_lines(failed_rows, "source_key"),
        *([] if ids_after or list_stills(plan.out) else empty_note(read_outcomes(plan.out, plan.num_blocks))),
    ]


def _extract_as_recorded(plan: ExportPlan, address: str | None) -> None:
    """Extract the missing clips of a plan that was made from the export's saved options, without showing progress.

    Raises:
        UserError: If the trainer needs pairs, because the export does not save where they are.
    """
    if plan.target.paired:
        record = plan.record
        dataset = quote_path(plan.dataset)
        out = quote_path(plan.out)
        raise UserError(
            f"{plan.out} is up to date except for clips that must be cut again, which requires the pairs file; repeat "
            f"the command that created the export, for example: faceloom export-clips {dataset} --for "
            f"{record.trainer} --frames {format_frames_option(record.lengths)} --pairs PAIRS --out {out}"
        )

    # Checksums are stored only for the build's own export, and only if the dataset has a stored analysis.
    build_export = BuildOutputs.from_dataset(plan.dataset).export
    stores_checksums = (
        build_export is not None
        and (build_export == plan.out or (not is_remote(build_export) and build_export.samefile(plan.out)))
        and bool(list_analysed_blocks(plan.dataset))
    )
    _extract_clips(
        plan,
        address,
        Console(quiet=True, force_terminal=False),
        ExportChecksums.load(plan.dataset) if stores_checksums else None,
    )


def _describe_lag(request: BuildRequest) -> list[str]:
    """Return a note if the export of an earlier run may lack samples, or else an empty list."""
    dataset = request.dataset
    if (folder := BuildOutputs.from_dataset(dataset).export) is None:
        return []
    record = read_record(folder)
    if record.complete and record.dataset == DatasetRecord.load(dataset).checksum:
        if request.person and record.target.paired:
            return [f"note: {folder} lacks any newly selected people; repeat the command that created it"]
        return []
    return [
        (
            f"note: some samples are not in {folder} yet; to export them, run this command again with --for "
            f"{record.trainer}"
        )
    ]
