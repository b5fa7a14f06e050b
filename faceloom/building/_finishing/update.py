"""The steps that follow curation, in order. A build and the review's update both take them."""

from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager, nullcontext
from dataclasses import dataclass
from pathlib import Path

from rich.console import Console

from faceloom.building._decisions.cutting import make_cuts, resume_cuts
from faceloom.building._decisions.steps import sync_decisions
from faceloom.building._exporting import ExportSummary, finish_export
from faceloom.building._finishing.copies import mark_worse_copies
from faceloom.building._finishing.people import run_people_step
from faceloom.building._finishing.searching import embed_new_samples
from faceloom.building._job import record_review_update
from faceloom.building._neighbours.run import SidecarFiles
from faceloom.building._person.choosing import choose_people
from faceloom.building._prompts.inheriting import inherit_captions
from faceloom.building._prompts.view import ClipFormat
from faceloom.building._request import BuildRequest, read_settings
from faceloom.building._setup import BuildSetup
from faceloom.building._steps import BuildStep, StepDisplay
from faceloom.building._stills.run import StillsRequest, StillsSummary, update_stills
from faceloom.building._transcripts import LateTranscripts
from faceloom.curation.config import CurationConfig
from faceloom.errors import UserError
from faceloom.exports._job import EXPORT_JOB_NAME
from faceloom.exports._updating.edits import is_moved
from faceloom.exports.plan import RECORD, _plan_resumed_export
from faceloom.host._commands import quote_path
from faceloom.runtime._job import job_path, remove_ended_job
from faceloom.shards._format.leases import lease_for_writing
from faceloom.shards._format.spreading import allow_cluster
from faceloom.shards._side_tables.prompts import read_prompts
from faceloom.shards.dataset import DatasetRecord


@dataclass(frozen=True)
class FinishingResults:
    """What the steps have returned, in their order. The first three are lines for the summary."""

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
    say: Callable[[list[str]], None],
    export: Callable[[], ExportSummary],
) -> FinishingResults:
    """Bring all that depends on the samples of ``dataset`` up to date, and ``export``. Raises :class:`UserError`.

    The review has no ``setup``: it leaves the choice of people, the prompts and the audit page as they are.
    """
    reused, console = (setup.reused, setup.console) if setup else ([], None)
    say(steps.run(BuildStep.DECISIONS, _inherit, dataset, reused))  # now, because a run that resumes takes nothing over
    say(steps.run(BuildStep.CUTS, make_cuts, dataset, request))
    # In a review, only cuts give new samples. An earlier run may have been killed after it made them.
    may_have_grown = setup is not None or any(last.recut for last in DatasetRecord.load(dataset).revisions[-1:])
    file_notes = []
    choice = None
    wishes = StillsRequest()
    if may_have_grown:
        config = setup.config if setup else request.recipe.make_config(begun=read_settings(dataset))
        shown = console or Console(quiet=True)
        if transcripts := setup.transcripts if setup else LateTranscripts.split_off(request)[1]:
            steps.run(BuildStep.TRANSCRIPTS, transcripts.transcribe_missing, config, shown, request.address)
        say(steps.run(BuildStep.SEARCH, embed_new_samples, dataset, reused, config, shown, request.address))
        file_notes = steps.run(BuildStep.NEIGHBOURS, _read_neighbours, dataset, config, setup)
    # Also without new samples: a review may have ended between a merge and its effect.
    people = steps.run(BuildStep.PEOPLE, run_people_step, dataset, "build" if setup else "export", reused)
    if setup is not None:
        choice = steps.run(BuildStep.CHOICE, choose_people, request, setup.wanted, setup.config)
        steps.run(
            BuildStep.PROMPTS,
            setup.prompts.apply,
            ClipFormat.from_request(request, setup.options, setup.config),
            setup.console,
        )
        ask_again = request.captioner is not None
        wishes = StillsRequest(request.stills, setup.neighbours.photo_captions, request.retry_failed, ask_again)
    with _auditing_afterwards(setup, steps) if setup else nullcontext():
        if choice is not None:
            people += choice.get_lines_or_raise()  # raises a refusal, which the page helps to understand
        copies = steps.run(BuildStep.COPIES, mark_worse_copies, dataset) if may_have_grown else []
        stills = steps.run(BuildStep.STILLS, update_stills, dataset, wishes, request.address, console)
        with allow_cluster(request.address):  # for packing, if no clip must be cut
            return FinishingResults(file_notes, people, copies, stills, steps.run(BuildStep.EXPORT, export))


def update_export(dataset: Path, export: Path, address: str | None = None) -> list[str]:
    """Make ``export`` follow the decisions and captions of ``dataset``. Returns lines; the first says what has changed.

    Only if a clip must be cut is Ray started, or joined at ``address``. Raises :class:`UserError` while another command
    writes to either, and if the export needs something that its record does not have.
    """
    for share in (None, "build", "captions"):
        with lease_for_writing(dataset, "export", share):
            pass  # only taking a lease tells a driver that is at work from one that has died
    if not (export / RECORD).is_file():
        command = f"faceloom export-clips {quote_path(dataset)} --for TRAINER --out {quote_path(export)}"
        raise UserError(f"{export} is not an export; make one with: {command}")
    request = BuildRequest(dataset, dataset.parent, address=address)
    before = DatasetRecord.load(dataset).revisions

    def follow() -> ExportSummary:
        moved = "the export's lists now have the paths of this folder"
        unchanged = moved if is_moved(export) else "the export was up to date"
        return ExportSummary(None, finish_export(_plan_resumed_export(dataset, export), address, unchanged))

    unseen = StepDisplay(Console(quiet=True), hidden=set(BuildStep))
    with record_review_update(dataset, export):
        lines = resume_cuts(dataset, request)
        updated = run_finishing_steps(dataset, request, None, unseen, lines.extend, follow)
        remove_ended_job(job_path(export, EXPORT_JOB_NAME))
    if DatasetRecord.load(dataset).revisions != before and (prompts := read_prompts(dataset)) and prompts.captioner:
        lines.append(
            "note: the captioner was not asked about the clips that you have cut; to ask it, run `build` again"
        )
    return [*updated.exported.report, *lines]


def _inherit(dataset: Path, reused: Sequence[Path]) -> list[str]:
    if not reused:
        return sync_decisions(dataset, None)
    return [line for each in reused for line in (*sync_decisions(dataset, each), *inherit_captions(dataset, each))]


def _read_neighbours(dataset: Path, config: CurationConfig, setup: BuildSetup | None) -> list[str]:
    if setup is not None:
        setup.neighbours.apply(dataset)
        return list(setup.neighbours.format_lines())
    from faceloom._takedown.beside import BuildOutputs

    if config.beside.captions and (listed := BuildOutputs.from_dataset(dataset).manifest):
        beside = SidecarFiles(listed, listed, config.beside, is_manifest=True, dataset=dataset, listing=config.listing)
        beside.add_captions(dataset)
    return []


@contextmanager
def _auditing_afterwards(setup: BuildSetup, steps: StepDisplay) -> Iterator[None]:
    """Write the audit page after the block. After a refusal it is written unannounced, so as not to seem the cause."""
    from faceloom.building._finishing.audit_page import update_page_on_exit
    from faceloom.building._overview.run import update_overview

    with update_page_on_exit(setup.request, setup.console):
        yield
        steps.announce(BuildStep.AUDIT)
    update_overview(setup.request.dataset)
