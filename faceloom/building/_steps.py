"""The names of a build's steps, and how their progress is shown."""

import time
from collections.abc import Callable, Collection
from enum import Enum
from typing import ParamSpec, TypeVar

from rich.console import Console
from rich.status import Status

from faceloom.host._plural import counted
from faceloom.runtime.progress import _PLAIN_EVERY_S

_Arguments = ParamSpec("_Arguments")
_Result = TypeVar("_Result")


class Step(Enum):
    """The steps in the order of ``Build.run``."""

    LIST = "listing the footage"
    CURATE = "curating"
    DECISIONS = "bringing in review decisions"
    TRANSCRIPTS = "updating the transcripts"
    NEIGHBOURS = "reading the files beside the videos"
    PEOPLE = "sorting faces into people"
    CHOICE = "choosing people"
    PROMPTS = "describing the samples"
    COPIES = "looking for copies"
    EXPORT = "exporting"
    AUDIT = "writing the audit page"
    YIELD = "counting the yield"
    ADVICE = "trying other settings"
    NOTES = "looking at the samples"


_WITH_OWN_DISPLAY = {Step.CURATE, Step.TRANSCRIPTS, Step.PROMPTS, Step.EXPORT}
"""These get no spinner, because they start a live display of their own."""


class StepDisplay:
    """Prints a line with the place and name of each step, but for the ``hidden`` ones, which are not counted either."""

    def __init__(self, console: Console, hidden: Collection[Step] = ()) -> None:
        self._console = console
        self._shown = [step for step in Step if step not in hidden]
        self._name, self._printed_s = "", 0.0
        self._spinner: Status | None = None

    def announce(self, step: Step) -> None:
        """Say that ``step`` begins."""
        self._name, self._printed_s, self._spinner = step.value, time.monotonic(), None
        if step in self._shown:
            self._print(f"step {self._shown.index(step) + 1} of {len(self._shown)}: {step.value}")

    def run(
        self, step: Step, work: Callable[_Arguments, _Result], *args: _Arguments.args, **kwargs: _Arguments.kwargs
    ) -> _Result:
        """Announce ``step``, and return the result of its ``work``."""
        self.announce(step)
        if step in _WITH_OWN_DISPLAY or step not in self._shown or not self._console.is_terminal:
            return work(*args, **kwargs)
        with self._console.status(step.value) as self._spinner:
            return work(*args, **kwargs)

    def count(self, done: int, blocks: int) -> None:
        """Show how many ``blocks`` the current step has ``done``: beside its spinner, or else as a line every 10 s."""
        text = f"{self._name}: {done} of {counted(blocks, 'block')}"
        if self._spinner is not None:
            self._spinner.update(text)
        elif time.monotonic() - self._printed_s >= _PLAIN_EVERY_S:
            self._print(text)

    def _print(self, line: str) -> None:
        self._printed_s = time.monotonic()
        self._console.print(line, style="dim", highlight=False, soft_wrap=True)
