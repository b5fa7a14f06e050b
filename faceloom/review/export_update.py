"""Update an export after a review, with those steps of a build that a reviewer's decisions can affect.

The steps are the functions that ``faceloom/builder/runner.py`` calls, in the same order. The choice of people, the prompts
and the audit page stay as they are.

A *trim* is a decision that defines a sample's time or crop, and so makes new samples.
"""

from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from rich.console import Console

from faceloom.builder.job import make_build_job
from faceloom.builder.outputs import BuildOutputs
from faceloom.builder.request import BuildRequest
from faceloom.builder.steps.copies import mark_worse_copies
from faceloom.builder.steps.decisions.steps import sync_decisions
from faceloom.builder.steps.decisions.trims import make_trims, resume_trims
from faceloom.builder.steps.people import run_people_step
from faceloom.builder.steps.search_vectors import embed_new_samples
from faceloom.builder.steps.sidecars import SidecarFiles
from faceloom.builder.steps.tables import check_tables
from faceloom.builder.steps.transcripts import LateTranscripts
from faceloom.curation.config import CurationConfig
from faceloom.curation.recipe import read_settings
from faceloom.errors import UserError
from faceloom.exports.building.step import finish_export
from faceloom.exports.job import EXPORT_JOB_NAME
from faceloom.exports.plan import plan_resumed_export
from faceloom.exports.updates.edits import is_moved
from faceloom.host.messages.commands import quote_path
from faceloom.runtime.jobs.lease_file import observe_lease
from faceloom.runtime.jobs.state import job_path, remove_ended_job
from faceloom.shards.catalogue.parallel_map import allow_cluster
from faceloom.shards.dataset import DatasetRecord
from faceloom.shards.format.build_folder import EXPORT_RECORD_NAME
from faceloom.shards.format.leases import lease_for_writing
from faceloom.shards.format.unfinished import BUILD_JOB_NAME, refuse_unfinished_build
from faceloom.shards.side_tables.prompts import read_prompts
from faceloom.stills.request import StillsRequest
from faceloom.stills.update import update_stills


def update_export(dataset: Path, export: Path) -> list[str]:
    """Make an export follow the review decisions and captions of its dataset.

    Ray is started if a clip must be extracted. Making stills and rewriting tars may use it, too.

    Returns:
        The lines to print. The first summarises the changes.

    Raises:
        UserError: If another command is writing to the dataset or the export, or if the export needs something that its
            record does not have.
    """
    # Refuse at once if another command is writing the samples (the scope None), is building, or is writing captions.
    # "export" is this command's name.
    for scope in (None, "build", "captions"):
        with lease_for_writing(dataset, "export", scope):
            pass  # Only taking a lease can tell a running command from one that has died.
    if not (export / EXPORT_RECORD_NAME).is_file():
        command = f"faceloom export-clips {quote_path(dataset)} --for TRAINER --out {quote_path(export)}"
        raise UserError(f"{export} is not an export; create one with: {command}")

    revisions_before = DatasetRecord.load(dataset).revisions
    with _record_review_update(dataset, export):
        lines = _run_steps(dataset, export)

        # The export is now complete, so the status file of an earlier export command is obsolete.
        remove_ended_job(job_path(export, EXPORT_JOB_NAME))

    # A new revision means that trims have made new samples, which this update does not caption with the model.
    if (
        DatasetRecord.load(dataset).revisions != revisions_before
        and (prompts := read_prompts(dataset))
        and prompts.captioner
    ):
        lines.append(
            "note: the captioner has not described the samples that you cut; run `build` again to caption them"
        )
    return lines


def _run_steps(dataset: Path, export: Path) -> list[str]:
    """Run the steps of the update, and return the lines to print, beginning with the export's report."""
    # All options have their defaults. The build's folder is the dataset's parent.
    request = BuildRequest(dataset, dataset.parent)

    # First finish any trims that an earlier run left half done.
    notes = resume_trims(dataset, request)
    notes += sync_decisions(dataset, None)
    notes += make_trims(dataset, request)

    # Only trims give new samples. An earlier run may have been killed after it made them, so ask the dataset: its last
    # revision has ``recut`` set if only trims have changed in it.
    may_have_grown = any(revision.recut for revision in DatasetRecord.load(dataset).revisions[-1:])
    if may_have_grown:
        config = request.recipe.make_config(stored_settings=read_settings(dataset))
        console = Console(quiet=True)
        _, transcripts = LateTranscripts.split_off(request)
        if transcripts:
            transcripts.transcribe_missing(config, console, request.address)
        notes += embed_new_samples(dataset, [], config, console, request.address)
        _read_caption_files(dataset, config)
        notes += check_tables(dataset, [])

    # This runs even without new samples, because a review may have ended before a merge of two people took effect.
    run_people_step(dataset, "export", [])
    if may_have_grown:
        mark_worse_copies(dataset)
    update_stills(dataset, StillsRequest(), request.address, None)

    moved = "updated the paths in the export's file lists, because the folder was moved"
    unchanged = moved if is_moved(export) else "the export was already up to date"
    with allow_cluster(request.address):  # Packing may use the cluster even if no clip must be extracted.
        return [*finish_export(plan_resumed_export(dataset, export), None, unchanged), *notes]


def _read_caption_files(dataset: Path, config: CurationConfig) -> None:
    """Give the dataset's samples the captions from the sidecar files beside their videos."""
    # ``beside`` holds the settings for sidecar files. The build's manifest is passed both as the footage and as its
    # listing, because a review does not list the footage again.
    if config.beside.captions and (manifest := BuildOutputs.from_dataset(dataset).manifest):
        sidecar_files = SidecarFiles(
            manifest, manifest, config.beside, is_manifest=True, dataset=dataset, listing=config.listing
        )
        sidecar_files.add_captions(dataset)


@contextmanager
def _record_review_update(dataset: Path, export: Path) -> Iterator[None]:
    """Run the ``with`` block as the job of a review's update.

    If a build was left unfinished, its job file stays as it is, because an update does not take all of a build's steps.

    Raises:
        UserError: If a build is running, or was stopped before it had decided which samples are used.
    """
    # Read the job file, if there is one. `at_work` says whether its process still runs, `holder.doing` names its
    # command, and `holder.ended` says how that ended.
    last_job = observe_lease(job_path(dataset, BUILD_JOB_NAME))
    if (
        last_job
        and not last_job.at_work
        and last_job.holder.doing == BUILD_JOB_NAME
        and last_job.holder.ended != "complete"
    ):
        refuse_unfinished_build(dataset, DatasetRecord.load(dataset).checksum)
        yield
        return
    with make_build_job(dataset, export, "review") as job:
        job.update_state(step="updating the export")
        yield
