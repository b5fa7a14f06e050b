"""The step of a build that exports clips for ``--for``, or updates the export of an earlier run."""

from collections import Counter
from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass, replace
from pathlib import Path

import pyarrow as pa
import pyarrow.compute as pc
from rich.console import Console

from faceloom.building._request import BuildRequest, ExportOptions
from faceloom.building._setup import BuildSetup
from faceloom.curation.config import CurationConfig
from faceloom.errors import UserError
from faceloom.exports._clip_ids import ClipIds
from faceloom.exports._cutting.checksums import ExportChecksums
from faceloom.exports._cutting.precuts import can_precut, can_precut_videos, remove_leftover_precuts
from faceloom.exports._cutting.precutting import Precutter
from faceloom.exports._cutting.reframing import ExportCrops
from faceloom.exports._record import RECORD
from faceloom.exports._refusing import remove_export_on_refusal
from faceloom.exports._states import ClipExportState
from faceloom.exports._stills import list_stills
from faceloom.exports._storage import read_bytes_if_exists
from faceloom.exports._targets.frames import format_frames_option
from faceloom.exports._updating.repairing import repair_export
from faceloom.exports.display import empty_note, outcome_lines
from faceloom.exports.outcomes import committed_parts, exported_clips, read_outcomes
from faceloom.exports.plan import ExportPlan, _plan_resumed_export, _sync_with_dataset, prepare, read_record
from faceloom.exports.run import ExportRunner, _finish_without_cutting
from faceloom.exports.targets import CAPTION
from faceloom.host._commands import quote_path
from faceloom.host._plural import pluralize
from faceloom.landmarks._control import choose_thickness
from faceloom.runtime import logs
from faceloom.runtime.cluster import connect
from faceloom.runtime.failures import failure_lines
from faceloom.runtime.lease import Lease
from faceloom.runtime.lease_file import lease_path
from faceloom.runtime.progress import progress_display
from faceloom.shards._contents.clips import ClipTable
from faceloom.shards._decisions.decisions import DECISIONS_NAME
from faceloom.shards._decisions.replaced import ReplacedRows
from faceloom.shards._side_tables.analysis import list_analysed_parts
from faceloom.shards.dataset import DatasetRecord
from faceloom.storage.location import is_remote


@dataclass(frozen=True)
class ExportSummary:
    """The number of exported ``clips``, which is None without ``--for``, and the lines that tell of the export."""

    clips: int | None
    report: Sequence[str]
    left_out: int = 0
    failed: int = 0


def make_precutter(request: BuildRequest, options: ExportOptions | None, config: CurationConfig) -> Precutter | None:
    """What cuts the export's clips during curation. None if that cannot be done, or if most may not be wanted."""
    if request.target is None or options is None or not config.run.store_analysis:
        return None
    if options.selection or options.voice_references or request.person:
        return None
    target = options.make_target(request.target)
    crops = options.make_crops(target, config)
    if crops is None or not (
        can_precut(target, shapes := ExportCrops(crops, config)) or can_precut_videos(target, shapes)
    ):
        return None
    if "control" in target.parts:
        begun = read_record(request.export) if read_bytes_if_exists(request.export / RECORD) else None
        target = replace(target, _thickness=begun.line_thickness if begun else choose_thickness(crops.sizes))
    return Precutter(str(request.dataset.absolute()), target, options.frames, shapes)


def run_export_step(setup: BuildSetup, count: Callable[[int, int], None]) -> ExportSummary:
    """Bring the export up to date. ``count`` gets the number of blocks whose outcomes are read, and of all blocks."""
    request = setup.request
    options = setup.options
    if request.repair:
        setup.print_lines(_repair(request.dataset))
    if request.target is None:
        remove_leftover_precuts(request.dataset)
        return ExportSummary(None, [*sync_existing_export(request.dataset, request.address), *_describe_lag(request)])
    assert options is not None
    with remove_export_on_refusal(request.dataset, request.export):
        plan = prepare(
            request.dataset,
            request.export,
            request.target,
            caption=CAPTION,
            pairs=request.pairs,
            **options.as_arguments(),
        )
        if not _finish_without_cutting(plan):
            checksums = _load_checksums(setup)
            if copied := _cut(plan, request.address, setup.console, checksums):
                setup.print_lines([f"took over {pluralize(copied, 'exported clip')} from {request.reused_build_names}"])
    remove_leftover_precuts(request.dataset)  # the clips that were left out
    outcomes = Counter[str]()

    def read() -> Iterator[pa.Table]:
        for done, table in enumerate(read_outcomes(plan.out, plan.parts), 1):
            is_own = pc.not_equal(table["stage"].fill_null(""), ClipExportState.TWIN)
            outcomes.update(table["outcome"].filter(is_own).to_pylist())
            count(done, plan.parts)
            yield table

    lines = list(outcome_lines(plan, read()))
    return ExportSummary(outcomes["exported"], lines, outcomes["left out"], outcomes["failed"])


def _repair(dataset: Path) -> list[str]:
    from faceloom._takedown.beside import BuildOutputs

    if (out := BuildOutputs.from_dataset(dataset).export) is None:
        return []
    followed = repair_export(dataset, out)
    record = read_record(out)
    found = "all are there" if record.complete else "some clips must be cut"
    return [f"checked the files of {out}: {found}", *followed.iter_notes(record.target)]


def _cut(plan: ExportPlan, address: str | None, console: Console, checksums: ExportChecksums | None) -> int:
    """Returns how many clips were copied from an earlier build."""
    resources = connect(address)
    log = logs.default_file(plan.out, "export")
    with logs.log_file(log, command="export"), progress_display(console, "exporting") as report:
        runner = ExportRunner(plan, report, checksums)
        runner.run(resources)
    return runner._copied


def _load_checksums(setup: BuildSetup) -> ExportChecksums | None:
    """None if this build neither stores an analysis nor reuses one."""
    if not setup.reused:
        return ExportChecksums.load(setup.request.dataset) if setup.config.run.store_analysis else None
    from faceloom._takedown.beside import BuildOutputs

    return ExportChecksums.load(
        setup.request.dataset, {each: out for each in setup.reused if (out := BuildOutputs.from_dataset(each).export)}
    )


def _was_recut(dataset: Path, base: DatasetRecord, checksum: str) -> bool:
    """Whether cuts were made since the dataset had this ``checksum``. The export would lose their neighbours."""
    later = range(base.grown_from.get(checksum, base.manifest.blocks), base.manifest.blocks)
    return bool(ReplacedRows(dataset, base).recut_parts) and any(
        base.revisions[number - 1].recut
        for _, rows in ClipTable(dataset, later).iter_blocks(["revision"])
        if "revision" in rows.column_names
        for number in rows["revision"].drop_null().unique().to_pylist()
    )


def sync_existing_export(dataset: Path, address: str | None) -> list[str]:
    """What a build without ``--for`` does to the export of an earlier one. It cuts nothing for footage that was added."""
    from faceloom._takedown.beside import BuildOutputs

    if (export := BuildOutputs.from_dataset(dataset).export) is None:
        return []
    record = read_record(export)
    base = DatasetRecord.load(dataset)
    is_whole = (
        record.dataset == base.checksum and len(committed_parts(export, base.manifest.blocks)) == base.manifest.blocks
    )
    may_cut = is_whole or _was_recut(dataset, base, record.dataset)
    if may_cut and (dataset / DECISIONS_NAME).exists() and not record.target.paired:
        summary, *notes = finish_export(_plan_resumed_export(dataset, export), address, unchanged="")
    else:
        with Lease(lease_path(export), "export"):
            followed = _sync_with_dataset(dataset, export, "review")
        summary = followed.format_summary()
        notes = list(followed.iter_notes(record.target))
    return [f"{export}: {summary}"] * bool(summary) + notes


def finish_export(plan: ExportPlan, address: str | None, unchanged: str) -> list[str]:
    """Carry out ``plan``. Returns lines; the first says what has changed, or is ``unchanged``."""
    before = ClipIds(clip for clip, _ in exported_clips(plan.out, committed_parts(plan.out, plan.parts)))
    cut = not _finish_without_cutting(plan)
    if cut:
        _cut_as_recorded(plan, address)
    after = ClipIds(clip for clip, _ in exported_clips(plan.out, range(plan.parts)))
    tables = read_outcomes(plan.out, plan.parts) if cut else ()
    failed = [row for table in tables for row in table.filter(pc.equal(table["outcome"], "failed")).to_pylist()]
    return [
        plan._followed.format_summary(after.count_outside(before), before.count_outside(after)) or unchanged,
        *plan._followed.iter_notes(plan.target),
        *failure_lines(failed, "source_key"),
        *([] if after or list_stills(plan.out) else empty_note(read_outcomes(plan.out, plan.parts))),
    ]


def _cut_as_recorded(plan: ExportPlan, address: str | None) -> None:
    from faceloom._takedown.beside import BuildOutputs

    if plan.target.paired:
        record = plan.record
        dataset = quote_path(plan.dataset)
        out = quote_path(plan.out)
        raise UserError(
            f"{plan.out} has followed all else, but a clip must be cut, and it does not say where its pairs are; run the "
            f"command that made it again, such as: faceloom export-clips {dataset} --for {record.trainer} --frames "
            f"{format_frames_option(record.lengths)} --pairs PAIRS --out {out}"
        )
    own = BuildOutputs.from_dataset(plan.dataset).export
    stores = (
        own is not None
        and (own == plan.out or (not is_remote(own) and own.samefile(plan.out)))
        and bool(list_analysed_parts(plan.dataset))
    )
    _cut(
        plan, address, Console(quiet=True, force_terminal=False), ExportChecksums.load(plan.dataset) if stores else None
    )


def _describe_lag(request: BuildRequest) -> list[str]:
    """A note if an earlier run has made an export, which this one leaves behind."""
    from faceloom._takedown.beside import BuildOutputs

    dataset = request.dataset
    if (folder := BuildOutputs.from_dataset(dataset).export) is None:
        return []
    record = read_record(folder)
    if record.complete and record.dataset == DatasetRecord.load(dataset).checksum:
        if request.person:
            return [f"note: {folder} does not follow this choice yet; run the command that made it again"]
        return []
    return [f"note: {folder} lacks some samples; to export them, run this again with --for {record.trainer}"]
