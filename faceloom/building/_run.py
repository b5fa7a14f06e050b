"""The steps of a build, in order. All that can be refused is refused before anything in the output is replaced.

What needs the audit page is imported where it is used, so that the first clip does not wait for DuckDB and pandas.
"""

from collections.abc import Iterator
from contextlib import contextmanager
from typing import TYPE_CHECKING

from rich.console import Console

from faceloom.building import _preview
from faceloom.building._cataloguing import update_catalogue
from faceloom.building._contents import check_contents
from faceloom.building._copies import find_copies
from faceloom.building._curating import curate
from faceloom.building._decisions.cutting import make_cuts, resume_cuts
from faceloom.building._decisions.steps import bring_decisions
from faceloom.building._exporting import export
from faceloom.building._people import sort_people
from faceloom.building._person.choosing import choose_people
from faceloom.building._prompts.inheriting import inherit_captions
from faceloom.building._prompts.view import View
from faceloom.building._repairing import repair
from faceloom.building._request import Request
from faceloom.building._result import BuildResult
from faceloom.building._setup import Setup
from faceloom.building._steps import Step, StepDisplay
from faceloom.building._stills.run import Stills, Wishes, update_stills
from faceloom.building._summary import Results, count_yield, inspect_samples, summarise
from faceloom.host._counting import showing_counts
from faceloom.shards._format.catalogue import may_have_catalogue
from faceloom.shards._format.decisions import read_decisions

if TYPE_CHECKING:
    from faceloom.curation.budget import Budget


class Build:
    """One run of ``request``. Everything here raises :class:`UserError`, and the same request resumes afterwards."""

    def __init__(self, request: Request, console: Console) -> None:
        self._setup = Setup(request, console)

    def show_plan(self, machine: str | None = None, hours: float | None = None) -> None:
        """Print what :meth:`run` would do, and a forecast."""
        _preview.show_plan(self._setup, machine, hours)

    def estimate(self, clips: int) -> "Budget":
        """Print the plan, and estimate the cost of :meth:`run` from so many ``clips``."""
        return _preview.estimate(self._setup, clips)

    def run(self) -> BuildResult:
        """Do all that is not done yet, and print the summary."""
        setup, request, console = self._setup, self._setup.request, self._setup.console
        steps = StepDisplay(console, hidden=_list_unasked_steps(setup))
        check_contents(request.dataset, cuts_stills=request.stills is not None)
        repair(setup)
        setup.say(resume_cuts(request.dataset, request))
        steps.announce(Step.LIST)
        with showing_counts(steps.count), setup.listing() as manifest:
            curated = steps.run(Step.CURATE, curate, setup, manifest)
            steps.run(Step.CATALOGUE, update_catalogue, request.dataset, setup.sources.reads_analysis)
            inherited = steps.run(Step.DECISIONS, _inherit, setup)
            setup.say(inherited)  # now, because a run that resumes has nothing left to take over
            setup.say(steps.run(Step.CUTS, make_cuts, request.dataset, request))
            if setup.transcripts is not None:
                steps.run(Step.TRANSCRIPTS, setup.transcripts.add, setup.config, console, request.address)
            file_notes = steps.run(Step.NEIGHBOURS, _read_neighbours, setup)
            people = steps.run(Step.PEOPLE, sort_people, request.dataset, setup.reused_dataset)
            choice = steps.run(Step.CHOICE, choose_people, request, setup.wanted, setup.config)
            steps.run(Step.PROMPTS, setup.prompts.apply, View.of(request, setup.options, setup.config), console)
            with _auditing_afterwards(setup, steps):
                chosen = choice.lines()  # raises a refusal, which the page helps to understand
                copies = steps.run(Step.COPIES, find_copies, request.dataset)
                stills = steps.run(Step.STILLS, _update_stills, setup)
                exported = steps.run(Step.EXPORT, export, setup, steps.count)
            totals = steps.run(Step.YIELD, count_yield, request, exported, stills.count)
            if console.quiet:  # the other steps only serve the summary
                return totals.result
            advice = steps.run(Step.ADVICE, _try_other_settings, setup, totals.result)
            notes = steps.run(Step.NOTES, inspect_samples, setup)
            results = Results(
                curated, file_notes, people, chosen, copies, exported, totals, advice, notes, stills.lines
            )
            summary = summarise(results, request.target, setup.config)
        setup.say(["", *summary])
        return totals.result


def _list_unasked_steps(setup: Setup) -> list[Step]:
    """List the steps whose names would mislead. They may still keep what an earlier run has made up to date."""
    reviewed = filter(None, [setup.request.dataset, setup.reused_dataset])
    asked = {
        Step.CATALOGUE: may_have_catalogue(setup.request.dataset),
        Step.CUTS: any(each.action == "cut" for root in reviewed for each in read_decisions(root)),
        Step.TRANSCRIPTS: setup.transcripts is not None,
        Step.PEOPLE: setup.config.people.find,
        Step.CHOICE: bool(setup.request.person),
        Step.COPIES: setup.config.copies.keep == "best",
        Step.STILLS: bool(setup.request.stills),
        Step.EXPORT: setup.request.target is not None,
    }
    return [step for step, is_asked in asked.items() if not is_asked]


def _inherit(setup: Setup) -> list[str]:
    lines = bring_decisions(setup.request.dataset, setup.reused_dataset)
    return [*lines, *inherit_captions(setup.request.dataset, setup.earlier.dataset)] if setup.earlier else lines


def _read_neighbours(setup: Setup) -> list[str]:
    setup.neighbours.apply(setup.request.dataset)
    return list(setup.neighbours.lines())


def _update_stills(setup: Setup) -> Stills:
    request = setup.request
    wishes = Wishes(
        request.stills, setup.neighbours.photo_captions, request.retry_failed, request.captioner is not None
    )
    return update_stills(request.dataset, wishes, request.address, setup.console)


@contextmanager
def _auditing_afterwards(setup: Setup, steps: StepDisplay) -> Iterator[None]:
    """Write the audit page after the block. After a refusal it is written unannounced, so as not to seem the cause."""
    from faceloom.building._audit_page import page_afterwards

    with page_afterwards(setup.request, setup.console):
        yield
        steps.announce(Step.AUDIT)


def _try_other_settings(setup: Setup, result: BuildResult) -> list[str]:
    from faceloom.building._advice import advice_lines

    return list(advice_lines(setup.request, setup.config, result))
