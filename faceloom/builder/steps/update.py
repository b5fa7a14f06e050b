"""Run the steps that follow curation, in order. Both a build and the review page's update of an export use them.

A *decision* is something that a reviewer did, such as dropping a clip. A *cut* is a decision that defines a clip's time
or crop, and so makes new samples. *Neighbours* are the sidecar files beside the videos, such as captions. *Copies* are
near-duplicates, and *stills* are single images of a person. A *lease* is a write lock.

*Curation* turns footage into the *samples* of a dataset, and an *export* turns these into clips for another trainer. A
*prompt* is the text that the trainer gets with a clip, and the *captioner* is a model that writes captions. *Reused*
datasets are those of the earlier builds that ``--reuse`` names. The *audit page* reports why footage was rejected.
"""

from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager, nullcontext
from dataclasses import dataclass
from pathlib import Path

from rich.console import Console

from faceloom.builder.clip_format import choose_clip_format
from faceloom.builder.job import record_review_update
from faceloom.builder.person.choosing import choose_people
from faceloom.builder.progress import BuildStep, StepDisplay
from faceloom.builder.request import BuildRequest, read_settings
from faceloom.builder.setup import BuildSetup
from faceloom.builder.steps.copies import mark_worse_copies
from faceloom.builder.steps.decisions.cutting import make_cuts, resume_cuts
from faceloom.builder.steps.decisions.steps import sync_decisions
from faceloom.builder.steps.export import ExportSummary, finish_export
from faceloom.builder.steps.people import run_people_step
from faceloom.builder.steps.searching import embed_new_samples
from faceloom.builder.steps.sidecars import SidecarFiles
from faceloom.builder.steps.tables import check_tables
from faceloom.builder.steps.transcripts import LateTranscripts
from faceloom.captions.prompts.inheriting import inherit_captions
from faceloom.curation.config import CurationConfig
from faceloom.errors import UserError
from faceloom.exports.job import EXPORT_JOB_NAME
from faceloom.exports.plan import plan_resumed_export
from faceloom.exports.record import RECORD
from faceloom.exports.updates.edits import is_moved
from faceloom.host.messages.commands import quote_path
from faceloom.runtime.jobs.state import job_path, remove_ended_job
from faceloom.shards.catalogue.parallel_map import allow_cluster
from faceloom.shards.dataset import DatasetRecord
from faceloom.shards.format.leases import lease_for_writing
from faceloom.shards.side_tables.prompts import read_prompts
from faceloom.stills.update import StillsRequest, StillsSummary, update_stills


@dataclass(frozen=True)
class FinishingResults:
    """The results of the finishing steps, in their order.

    Attributes:
        file_notes: The summary's lines on the sidecar files.
        people: The summary's lines on the people that were found and chosen.
        copies: The summary's lines on near-duplicates.
    """

    file_notes: list[str]
    people: list[str]
    copies: list[str]
    stills: StillsSummary
    exported: ExportSummary


def run_finishing_steps(
    dataset: Path,
    request: BuildRequest,
    setup: BuildSetup | None,
    steps: StepDisplay,
    print_lines: Callable[[list[str]], None],
    export: Callable[[], ExportSummary],
) -> FinishingResults:
    """Bring everything that depends on the samples of ``dataset`` up to date, and then export.

    Any step may raise :class:`UserError`.

    Args:
        setup: The build's setup, or None for a review's update. That leaves the choice of people, the prompts and the
            audit page as they are.
        steps: Announces each step. ``steps.run(step, function, *args)`` returns ``function(*args)``.
        print_lines: Receives the notes that should be shown at once.
        export: Updates the export.
    """
    reused, console = (setup.reused, setup.console) if setup else ([], None)

    # Print these notes at once. If this run is interrupted, the next one has nothing left to inherit or report.
    print_lines(steps.run(BuildStep.DECISIONS, _inherit_decisions_and_captions, dataset, reused))
    print_lines(steps.run(BuildStep.CUTS, make_cuts, dataset, request))

    # In a review, only cuts give new samples. An earlier run may have been killed after it made them, so ask the
    # dataset: its last revision has ``recut`` set if only cuts have changed in it.
    may_have_grown = setup is not None or any(revision.recut for revision in DatasetRecord.load(dataset).revisions[-1:])
    file_notes = []
    choice = None
    stills_request = StillsRequest()
    if may_have_grown:
        # A review has no setup, so it takes the settings with which the dataset was begun.
        config = setup.config if setup else request.recipe.make_config(begun=read_settings(dataset))
        step_console = console or Console(quiet=True)

        # This step exists if the samples need transcripts that curation has not made. ``split_off`` returns it, or
        # None, as its second value.
        if transcripts := setup.transcripts if setup else LateTranscripts.split_off(request)[1]:
            steps.run(BuildStep.TRANSCRIPTS, transcripts.transcribe_missing, config, step_console, request.address)
        print_lines(
            steps.run(BuildStep.SEARCH, embed_new_samples, dataset, reused, config, step_console, request.address)
        )
        file_notes = steps.run(BuildStep.NEIGHBOURS, _read_neighbours, dataset, config, setup)
        print_lines(check_tables(dataset, reused))

    # This runs even without new samples, because a review may have ended before a merge of two people took effect.
    people = steps.run(BuildStep.PEOPLE, run_people_step, dataset, "build" if setup else "export", reused)
    if setup is not None:
        # Mark the people whom ``--person`` names. If they cannot be found, the error is kept in the result for later.
        choice = steps.run(BuildStep.CHOICE, choose_people, request, setup.wanted, setup.config)
        steps.run(
            BuildStep.PROMPTS,
            setup.prompts.apply,
            choose_clip_format(request, setup.options, setup.config),
            setup.console,
        )

        # Naming a captioner in this run makes it try again the stills on which it has failed.
        ask_again = request.captioner is not None
        stills_request = StillsRequest(request.stills, setup.neighbours.photo_captions, request.retry_failed, ask_again)

    with _auditing_afterwards(setup, steps) if setup else nullcontext():
        if choice is not None:
            people += choice.get_lines_or_raise()  # The audit page helps to understand a refusal here.
        copies = steps.run(BuildStep.COPIES, mark_worse_copies, dataset) if may_have_grown else []
        stills = steps.run(BuildStep.STILLS, update_stills, dataset, stills_request, request.address, console)
        with allow_cluster(request.address):  # Packing may use the cluster even if no clip must be cut.
            return FinishingResults(file_notes, people, copies, stills, steps.run(BuildStep.EXPORT, export))


def update_export(dataset: Path, export: Path) -> list[str]:
    """Make an export follow the review decisions and captions of its dataset.

    Ray is started if a clip must be cut. Making stills and rewriting tars may use it, too.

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
    if not (export / RECORD).is_file():
        command = f"faceloom export-clips {quote_path(dataset)} --for TRAINER --out {quote_path(export)}"
        raise UserError(f"{export} is not an export; create one with: {command}")

    # All options have their defaults. The build's folder is the dataset's parent.
    request = BuildRequest(dataset, dataset.parent)
    revisions_before = DatasetRecord.load(dataset).revisions

    def update_clips() -> ExportSummary:
        moved = "updated the paths in the export's file lists, because the folder was moved"
        unchanged = moved if is_moved(export) else "the export was already up to date"
        return ExportSummary(None, finish_export(plan_resumed_export(dataset, export), None, unchanged))

    silent_steps = StepDisplay(Console(quiet=True), hidden=set(BuildStep))

    # Record this as a running job, and first finish any cuts that an earlier run left half done.
    with record_review_update(dataset, export):
        lines = resume_cuts(dataset, request)
        results = run_finishing_steps(dataset, request, None, silent_steps, lines.extend, update_clips)

        # The export is now complete, so the status file of an earlier export command is obsolete.
        remove_ended_job(job_path(export, EXPORT_JOB_NAME))

    # A new revision means that cuts have made new samples, which this update does not caption with the model.
    if (
        DatasetRecord.load(dataset).revisions != revisions_before
        and (prompts := read_prompts(dataset))
        and prompts.captioner
    ):
        lines.append(
            "note: the captioner has not described the samples that you cut; run `build` again to caption them"
        )
    return [*results.exported.report, *lines]


def _inherit_decisions_and_captions(dataset: Path, reused: Sequence[Path]) -> list[str]:
    """Carry the dataset's decisions over to its new footage, and inherit the decisions and captions of ``reused``
    datasets.

    Returns:
        The lines to print.
    """
    if not reused:
        return sync_decisions(dataset, None)
    return [
        line
        for reused_dataset in reused
        for line in (*sync_decisions(dataset, reused_dataset), *inherit_captions(dataset, reused_dataset))
    ]


def _read_neighbours(dataset: Path, config: CurationConfig, setup: BuildSetup | None) -> list[str]:
    """Apply the sidecar files beside the videos to the dataset, and return the summary's lines on them.

    Without a ``setup``, as in a review's update, only captions are read and no lines are returned.
    """
    if setup is not None:
        setup.neighbours.apply(dataset)
        return list(setup.neighbours.format_lines())
    from faceloom.takedown.erasure.beside import BuildOutputs

    # ``beside`` holds the settings for sidecar files. The build's manifest (its list of clips) is passed both as the
    # footage and as its listing, because a review does not list the footage again.
    if config.beside.captions and (manifest := BuildOutputs.from_dataset(dataset).manifest):
        sidecar_files = SidecarFiles(
            manifest, manifest, config.beside, is_manifest=True, dataset=dataset, listing=config.listing
        )
        sidecar_files.add_captions(dataset)
    return []


@contextmanager
def _auditing_afterwards(setup: BuildSetup, steps: StepDisplay) -> Iterator[None]:
    """Run the ``with`` block, and then update the audit page and the overview.

    If the block raises :class:`UserError`, only the page is written. That step is then not announced, so that it does
    not seem to be the cause.
    """
    from faceloom.builder.overview.run import update_overview
    from faceloom.builder.steps.audit_page import update_page_on_exit

    with update_page_on_exit(setup.request, setup.console):
        yield
        steps.announce(BuildStep.AUDIT)
    update_overview(setup.request.dataset)
