"""The names of a build's steps, and the display of their progress.

The progress also goes to the log, and the current step to the build's job.
"""

import time
from collections.abc import Callable, Collection
from enum import Enum
from logging import getLogger

from rich.console import Console
from rich.status import Status

from faceloom.host.messages.progress_hook import ProgressThrottle, format_count
from faceloom.host.messages.step_labels import label_step
from faceloom.runtime.jobs.state import JobLease

logger = getLogger(__name__)

_SPINNER_INTERVAL_S = 0.1
"""The usual minimum time between two updates of the spinner's text."""


class BuildStep(Enum):
    """The steps of a build, in the order in which they run. Each value is the name in the job state and the log."""

    LIST = "listing the footage"
    CURATE = "curating"
    CATALOGUE = "extending the catalogue"
    DECISIONS = "bringing in review decisions"
    TRIMS = "making the cuts from the review"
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

    @property
    def label(self) -> str:
        """The text that users see for this step."""
        return label_step(self.value)


_WITH_OWN_DISPLAY = {
    BuildStep.CURATE,
    BuildStep.TRANSCRIPTS,
    BuildStep.SEARCH,
    BuildStep.PROMPTS,
    BuildStep.STILLS,
    BuildStep.EXPORT,
}
"""The steps that get no spinner, because they start a live display of their own."""


class StepDisplay:
    """Prints the number and label of each step, and shows its progress.

    Args:
        hidden: The steps that are neither announced nor counted.
        job: Receives the name of the current step, even if that is hidden.
    """

    def __init__(self, console: Console, hidden: Collection[BuildStep] = (), job: JobLease | None = None) -> None:
        self._job = job
        self._console = console
        self._shown_steps = [step for step in BuildStep if step not in hidden]
        self._step_name = ""
        self._throttle = ProgressThrottle()
        self._last_spinner_update_s = 0.0
        self._spinner: Status | None = None

    def announce(self, step: BuildStep) -> None:
        """Make ``step`` the current step, and print its label and log its name unless it is hidden."""
        self._step_name = step.value
        self._throttle = ProgressThrottle()
        self._spinner = None
        if self._job is not None:
            self._job.update_state(step=step.value)
        if step in self._shown_steps:
            self._print(f"step {self._shown_steps.index(step) + 1} of {len(self._shown_steps)}: {step.label}")
            logger.info("step started: %s", step.value, extra={"step": step.value})

    def run[**ArgumentsT, ResultT](
        self, step: BuildStep, work: Callable[ArgumentsT, ResultT], *args: ArgumentsT.args, **kwargs: ArgumentsT.kwargs
    ) -> ResultT:
        """Announce ``step`` and return ``work(*args, **kwargs)``, showing a spinner meanwhile where that is possible."""
        self.announce(step)
        if step in _WITH_OWN_DISPLAY or step not in self._shown_steps or not self._console.is_terminal:
            return work(*args, **kwargs)
        with self._console.status(step.label) as self._spinner:
            return work(*args, **kwargs)

    def report_progress(self, done: int, total: int | None, unit: str = "block") -> None:
        """Show that the current step has finished ``done`` of ``total`` units.

        The count is logged every 10 s. It is also shown beside the spinner or, if there is none, printed whenever it is
        logged.
        """
        now = time.monotonic()
        is_due = self._throttle.is_due(done)
        if not is_due and (self._spinner is None or now - self._last_spinner_update_s < _SPINNER_INTERVAL_S):
            return
        count = format_count(done, total, unit)
        if is_due:
            fields = {"step": self._step_name, "done": done, "total": total, "unit": unit}
            logger.info("%s: %s", self._step_name, count, extra=fields)
        text = f"{label_step(self._step_name)}: {count}"
        if self._spinner is None:
            self._print(text)
        else:
            self._last_spinner_update_s = now
            self._spinner.update(text)

    def _print(self, line: str) -> None:
        """Print a dimmed line without wrapping it."""
        self._console.print(line, style="dim", highlight=False, soft_wrap=True)
