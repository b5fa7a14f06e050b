"""The steps of a build, in order. All that can be refused is refused before anything in the output is replaced.

What needs the audit page is imported where it is used, so that the first clip does not wait for DuckDB and pandas.
"""

from typing import TYPE_CHECKING, Any

from rich.console import Console

from faceloom.building import _preview
from faceloom.building._cataloguing import update_catalogue
from faceloom.building._contents import check_contents
from faceloom.building._curating import curate
from faceloom.building._decisions.cutting import resume_cuts
from faceloom.building._exporting import Exported, export
from faceloom.building._finishing.update import take_steps
from faceloom.building._job import make_job
from faceloom.building._repairing import repair
from faceloom.building._reporting.summary import Totals, count_yield, inspect_samples, summarise
from faceloom.building._reporting.verdict import Limits, judge_build
from faceloom.building._request import Request
from faceloom.building._result import BuildResult
from faceloom.building._setup import Setup
from faceloom.building._steps import Step, StepDisplay
from faceloom.curation.config import recorded_config
from faceloom.exports._job import EXPORT
from faceloom.host._counting import showing_counts
from faceloom.runtime import logs
from faceloom.runtime._job import job_path, settle_job
from faceloom.runtime._nodes.needs import needing, require, set_wait
from faceloom.runtime._nodes.outside import refuse_outside
from faceloom.shards._decisions.decisions import read_decisions
from faceloom.shards._format.catalogue import may_have_catalogue
from faceloom.shards._format.unfinished import BuildJob
from faceloom.shards._side_tables.measures import find_vectors
from faceloom.shards.dataset import DatasetRecord
from faceloom.storage._runs import driving
from faceloom.storage.transfers import attempts

if TYPE_CHECKING:
    from faceloom.building.budget import Budget


class Build:
    """One run of ``request``. Everything here raises :class:`UserError`, and the same request resumes afterwards."""

    def __init__(self, request: Request, console: Console, limits: Limits | None = None) -> None:
        self._setup = Setup(request, console)
        self._limits = limits or Limits()
        self._log = logs._LateFile(logs.default_file(request.dataset, "build"), "build")
        self.summary: dict[str, Any] = {}
        """After :meth:`run`, what ``--json`` prints. Its ``error`` says why the build as a whole has failed."""

    def show_plan(self, machine: str | None = None, hours: float | None = None) -> None:
        """Print what :meth:`run` would do, and a forecast."""
        if machine is None:
            refuse_outside(self._setup.request.address)
        _preview.show_plan(self._setup, machine, hours)

    def estimate(self, clips: int) -> "Budget":
        """Print the plan, and estimate the cost of :meth:`run` from so many ``clips``."""
        refuse_outside(self._setup.request.address)
        return _preview.estimate(self._setup, clips)

    def run(self) -> BuildResult:
        """Do all that is not done yet, and print the summary."""
        storage = self._setup.config.storage
        request = self._setup.request
        refuse_outside(request.address)
        with self._log, driving(storage.wait_s), attempts(storage), needing():
            require("output", request.dataset, request.export if request.target else None)
            require("folder", *self._setup.reused)
            set_wait(self._setup.config.run.wait_s)
            with make_job(request.dataset, request.export) as job:
                return self._take_steps(job)

    def _take_steps(self, job: BuildJob) -> BuildResult:
        setup = self._setup
        request = self._setup.request
        console = self._setup.console
        steps = StepDisplay(console, hidden=_list_unasked_steps(setup), job=job)
        check_contents(request.dataset, cuts_stills=request.stills is not None)
        repair(setup)
        setup.print_lines(resume_cuts(request.dataset, request))
        steps.announce(Step.LIST)
        with showing_counts(steps.report_progress), setup.temporary_manifest() as manifest:
            beyond_limit = steps.run(Step.CURATE, curate, setup, manifest, self._log.open)
            job.begin_last_steps()
            steps.run(Step.CATALOGUE, update_catalogue, request.dataset, setup.sources.reads_analysis)
            updated = take_steps(
                request.dataset, request, setup, steps, setup.print_lines, lambda: export(setup, steps.report_progress)
            )
            job.end_last_steps()
            if request.target is not None:
                settle_job(job_path(request.export, EXPORT))
            totals = steps.run(Step.YIELD, count_yield, request, updated.exported, updated.stills.count, setup.reused)
            if console.quiet:  # the other steps only serve the summary
                return self._conclude(totals, updated.exported)
            advice = steps.run(Step.ADVICE, _try_other_settings, setup, totals.result)
            notes = steps.run(Step.NOTES, inspect_samples, setup)
            summary = summarise(setup, beyond_limit, updated, totals, advice, notes)
        setup.print_lines(["", *summary])
        return self._conclude(totals, updated.exported)

    def _conclude(self, totals: Totals, exported: Exported) -> BuildResult:
        self.summary = judge_build(totals.result, exported, self._limits, self._setup.said)
        if totals.compared:
            self.summary["reused"] = list(totals.compared.values())
        return totals.result


def _list_unasked_steps(setup: Setup) -> list[Step]:
    """List the steps whose names would mislead. They may still keep what an earlier run has made up to date."""
    datasets = [setup.request.dataset, *setup.reused]
    asked = {
        Step.CATALOGUE: may_have_catalogue(setup.request.dataset),
        Step.CUTS: any(each.action == "cut" for root in datasets for each in read_decisions(root)),
        Step.TRANSCRIPTS: setup.transcripts is not None,
        Step.SEARCH: any(map(find_vectors, datasets)),
        Step.PEOPLE: setup.config.people.find,
        Step.CHOICE: bool(setup.request.person),
        Step.COPIES: setup.config.copies.keep == "best",
        Step.STILLS: bool(setup.request.stills),
        Step.EXPORT: setup.request.target is not None,
    }
    return [step for step, is_asked in asked.items() if not is_asked]


def _try_other_settings(setup: Setup, result: BuildResult) -> list[str]:
    from faceloom.audit.page._rules.tried import Tried
    from faceloom.building._finishing.audit_page import show_tried
    from faceloom.building._reporting.advice import advice_lines

    tried: list[Tried] = []
    # The settings of a new build lack the flow that its hardware chose.
    flow = recorded_config(DatasetRecord.load(result.dataset).config).flow
    lines = list(advice_lines(setup.request, setup.config.model_copy(update={"flow": flow}), result, tried.append))
    if tried:
        show_tried(setup.request, tried)
    return lines
