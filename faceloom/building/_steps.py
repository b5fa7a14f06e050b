"""The names of a build's steps, and how their progress is shown."""

import time
from collections.abc import Callable, Collection
from enum import Enum
from logging import getLogger
from typing import ParamSpec, TypeVar

from rich.console import Console
from rich.status import Status

from faceloom.host._counting import ProgressThrottle, format_count
from faceloom.runtime._job import JobLease

logger = getLogger("faceloom.build")

_SPINNER_EVERY_S = 0.1
_Arguments = ParamSpec("_Arguments")
_Result = TypeVar("_Result")


class BuildStep(Enum):
    """The steps in the order in which a build takes them."""

    LIST = "listing the footage"
    CURATE = "curating"
    CATALOGUE = "extending the catalogue"
    DECISIONS = "bringing in review decisions"
    CUTS = "making the cuts from the review"
    TRANSCRIPTS = "updating the transcripts"
    SEARCH = "extending the vectors for search"
    NEIGHBOURS = "reading the files beside the videos"
    PEOPLE = "sorting faces into people"
    CHOICE = "choosing people"
    PROMPTS = "describing the samples"
    COPIES = "looking for copies"
    STILLS = "choosing stills"
    EXPORT = "exporting"
    AUDIT = "writing the audit page"
    YIELD = "counting the yield"
    ADVICE = "trying other settings"
    NOTES = "looking at the samples"


_WITH_OWN_DISPLAY = {
    BuildStep.CURATE,
    BuildStep.TRANSCRIPTS,
    BuildStep.SEARCH,
    BuildStep.PROMPTS,
    BuildStep.STILLS,
    BuildStep.EXPORT,
}
"""These get no spinner, because they start a live display of their own."""


class StepDisplay:
    """Prints a line with the place and name of each step, but for the ``hidden`` ones, which are not counted either."""

    def __init__(self, console: Console, hidden: Collection[BuildStep] = (), job: JobLease | None = None) -> None:
        self._job = job
        self._console = console
        self._shown = [step for step in BuildStep if step not in hidden]
        self._name = ""
        self._throttle = ProgressThrottle()
        self._spun_s = 0.0
        self._spinner: Status | None = None

    def announce(self, step: BuildStep) -> None:
        """Say that ``step`` begins."""
        self._name, self._throttle, self._spinner = step.value, ProgressThrottle(), None
        if self._job is not None:
            self._job.update_state(step=step.value)
        if step in self._shown:
            self._print(f"step {self._shown.index(step) + 1} of {len(self._shown)}: {step.value}")
            logger.info("step started: %s", step.value, extra={"step": step.value})

    def run(
        self, step: BuildStep, work: Callable[_Arguments, _Result], *args: _Arguments.args, **kwargs: _Arguments.kwargs
    ) -> _Result:
        """Announce ``step``, and return the result of its ``work``."""
        self.announce(step)
        if step in _WITH_OWN_DISPLAY or step not in self._shown or not self._console.is_terminal:
            return work(*args, **kwargs)
        with self._console.status(step.value) as self._spinner:
            return work(*args, **kwargs)

    def report_progress(self, done: int, total: int | None, unit: str = "block") -> None:
        """Show how far the current step is: in the log every 10 s, and beside its spinner or else as a line."""
        now = time.monotonic()
        is_due = self._throttle.is_due(done)
        if not is_due and (self._spinner is None or now - self._spun_s < _SPINNER_EVERY_S):
            return
        text = f"{self._name}: {format_count(done, total, unit)}"
        if is_due:
            logger.info("%s", text, extra={"step": self._name, "done": done, "total": total, "unit": unit})
        if self._spinner is None:
            self._print(text)
        else:
            self._spun_s = now
            self._spinner.update(text)

    def _print(self, line: str) -> None:
        self._console.print(line, style="dim", highlight=False, soft_wrap=True)
