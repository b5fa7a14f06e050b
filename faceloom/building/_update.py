"""Brings an export up to date with its dataset, with the settings in its own record."""

import shlex
from pathlib import Path

from rich.console import Console

from faceloom.building._copies import find_copies
from faceloom.building._decisions.cutting import make_cuts, resume_cuts
from faceloom.building._decisions.steps import bring_decisions
from faceloom.building._neighbours.run import Neighbours
from faceloom.building._request import Request, read_settings
from faceloom.building._stills.run import Wishes, update_stills
from faceloom.building._takedown import Beside
from faceloom.building._transcripts import LateTranscripts
from faceloom.curation.exports._checksums import Checksums
from faceloom.curation.exports._clip_ids import ClipIds
from faceloom.curation.exports._edits import is_moved
from faceloom.curation.exports._frames import as_option
from faceloom.curation.exports._stills import list_stills
from faceloom.curation.exports.display import empty_note
from faceloom.curation.exports.outcomes import committed_parts, exported_clips, read_outcomes
from faceloom.curation.exports.plan import RECORD, ExportPlan, _follow, _resumed, read_record
from faceloom.curation.exports.run import ExportRunner, _finish_without_cutting
from faceloom.errors import UserError
from faceloom.runtime import logs
from faceloom.runtime.cluster import connect
from faceloom.runtime.failures import failure_lines
from faceloom.runtime.lease import Lease
from faceloom.runtime.lease_file import lease_path
from faceloom.shards._contents.clips import ClipTable
from faceloom.shards._format.analysis import analysed_parts
from faceloom.shards._format.decisions import DECISIONS_NAME
from faceloom.shards._format.leases import writing
from faceloom.shards._format.prompts import read_prompts
from faceloom.shards._format.replaced import Replaced
from faceloom.shards._people.run import find_people
from faceloom.shards.dataset import DatasetRecord
from faceloom.storage.location import is_remote


def update_export(dataset: Path, export: Path, address: str | None = None) -> list[str]:
    """Make ``export`` follow the decisions and captions of ``dataset``. Returns lines; the first says what has changed.

    Only if a clip must be cut is Ray started, or joined at ``address``. Raises :class:`UserError` while another command
    writes to either, and if the export needs something that its record does not have.
    """
    for share in (None, "build", "captions"):
        with writing(dataset, "export", share):
            pass  # only taking a lease tells a driver that is at work from one that has died
    if not (export / RECORD).is_file():
        command = f"faceloom export-clips {shlex.quote(str(dataset))} --for TRAINER --out {shlex.quote(str(export))}"
        raise UserError(f"{export} is not an export; make one with: {command}")
    of_cuts = _follow_cuts(dataset, address)
    find_people(dataset, "export")  # a review may have ended between a merge and its effect
    update_stills(dataset, Wishes(), address)
    unchanged = (
        "the export's lists now have the paths of this folder" if is_moved(export) else "the export was up to date"
    )
    return [*_updated(_resumed(dataset, export), address, unchanged), *of_cuts]


def _follow_cuts(dataset: Path, address: str | None) -> list[str]:
    """Make the reviewers' cuts, and give their samples what a build would."""
    request, before = Request(dataset, dataset.parent, address=address), DatasetRecord.load(dataset).revisions
    lines = [*resume_cuts(dataset, request), *bring_decisions(dataset, None), *make_cuts(dataset, request)]
    record = DatasetRecord.load(dataset)
    if record.revisions and record.revisions[-1].recut:  # also if an earlier run was killed here
        config = request.recipe.settings(begun=read_settings(dataset))
        if (transcripts := LateTranscripts.split_off(request)[1]) is not None:
            transcripts.add(config, Console(quiet=True), address)
        if config.beside.captions and (listed := Beside.of(dataset).manifest):
            beside = Neighbours(
                listed, listed, config.beside, is_manifest=True, dataset=dataset, listing=config.listing
            )
            beside.add_captions(dataset)
        find_copies(dataset)
    if record.revisions != before and (prompts := read_prompts(dataset)) and prompts.captioner:
        lines.append(
            "note: the captioner was not asked about the clips that you have cut; to ask it, run `build` again"
        )
    return lines


def _was_recut(dataset: Path, base: DatasetRecord, checksum: str) -> bool:
    """Whether cuts were made since the dataset had this ``checksum``. The export would lose their neighbours."""
    later = range(base.grown_from.get(checksum, base.manifest.blocks), base.manifest.blocks)
    return bool(Replaced(dataset, base).recut_parts) and any(
        base.revisions[number - 1].recut
        for _, rows in ClipTable(dataset, later).blocks(["revision"])
        if "revision" in rows.column_names
        for number in rows["revision"].drop_null().unique().to_pylist()
    )


def follow_beside(dataset: Path, address: str | None) -> list[str]:
    """What a build without ``--for`` does to the export of an earlier one. It cuts nothing for footage that was added."""
    if (export := Beside.of(dataset).export) is None:
        return []
    record, base = read_record(export), DatasetRecord.load(dataset)
    is_whole = (
        record.dataset == base.checksum and len(committed_parts(export, base.manifest.blocks)) == base.manifest.blocks
    )
    may_cut = is_whole or _was_recut(dataset, base, record.dataset)
    if may_cut and (dataset / DECISIONS_NAME).exists() and not record.target.paired:
        summary, *notes = _updated(_resumed(dataset, export), address, unchanged="")
    else:
        with Lease(lease_path(export), "export"):
            followed = _follow(dataset, export, "review")
        summary, notes = followed.summary(), list(followed.notes(record.target))
    return [f"{export}: {summary}"] * bool(summary) + notes


def _updated(plan: ExportPlan, address: str | None, unchanged: str) -> list[str]:
    before = ClipIds(clip for clip, _ in exported_clips(plan.out, committed_parts(plan.out, plan.parts)))
    cut = not _finish_without_cutting(plan)
    if cut:
        _cut(plan, address)
    after = ClipIds(clip for clip, _ in exported_clips(plan.out, range(plan.parts)))
    tables = read_outcomes(plan.out, plan.parts) if cut else ()
    failed = [row for table in tables for row in table.to_pylist() if row["outcome"] == "failed"]
    return [
        plan._followed.summary(after.count_outside(before), before.count_outside(after)) or unchanged,
        *plan._followed.notes(plan.target),
        *failure_lines(failed, "source_key"),
        *([] if after or list_stills(plan.out) else empty_note(read_outcomes(plan.out, plan.parts))),
    ]


def _cut(plan: ExportPlan, address: str | None) -> None:
    if plan.target.paired:
        record, dataset, out = plan.record, shlex.quote(str(plan.dataset)), shlex.quote(str(plan.out))
        raise UserError(
            f"{plan.out} has followed all else, but a clip must be cut, and it does not say where its pairs are; run the "
            f"command that made it again, such as: faceloom export-clips {dataset} --for {record.trainer} --frames "
            f"{as_option(record.lengths)} --pairs PAIRS --out {out}"
        )
    own = Beside.of(plan.dataset).export
    stores = (
        own is not None
        and (own == plan.out or (not is_remote(own) and own.samefile(plan.out)))
        and bool(analysed_parts(plan.dataset))
    )
    resources = connect(address)
    with logs.log_file(logs.default_file(plan.out, "export"), command="export"):
        ExportRunner(plan, lambda _: None, Checksums.of(plan.dataset) if stores else None).run(resources)
