"""Show the progress of a training run: as a live bar on a terminal, and otherwise as occasional plain lines.

What is shown is also logged, for the run's log. ``JSON_ONLY`` keeps the logger from printing it a second time.
"""

import logging
import math
import time
from contextlib import suppress

from rich.console import Console
from rich.progress import (
    BarColumn,
    MofNCompleteColumn,
    Progress,
    TaskID,
    TextColumn,
    TimeElapsedColumn,
    TimeRemainingColumn,
)

from faceloom.runtime.logs import JSON_ONLY, NOTE

_logger = logging.getLogger(__name__)

_LEVEL_BY_LABEL = {"note": NOTE, "warning": logging.WARNING}
_LOG_EVERY_S = 60.0
_PLAIN_EVERY_S = 10.0
_PLAIN_LINE_COLUMNS = 100
_BAR_COLUMNS = 10


class Display:
    """Shows one progress bar per stage. Without a terminal, it prints a line at most every 10 s, and at a stage's end."""

    def __init__(self, console: Console) -> None:
        self._console = console
        self.has_bar = console.is_terminal
        self._stage = ""
        self._steps = 0
        self._shown_at = -_PLAIN_EVERY_S
        self._logged_at = -math.inf
        self._bar: Progress | None = None
        self._task: TaskID | None = None

    def begin(self, stage: str, steps: int) -> None:
        """Begin a stage with the given name and number of steps."""
        self._stage = stage
        self._steps = steps
        if not self.has_bar:
            return
        if self._bar is None:
            self._bar = Progress(
                TextColumn("{task.fields[stage]}", markup=False),
                BarColumn(bar_width=_BAR_COLUMNS),
                MofNCompleteColumn(),
                TimeElapsedColumn(),
                TimeRemainingColumn(),
                TextColumn("{task.description}", markup=False),
                console=self._console,
            )
            self._bar.start()
        self._task = self._bar.add_task("", total=steps, stage=stage)

    def progress(self, done: int, details: str) -> None:
        """Show the progress of the current stage.

        Args:
            done: The number of the stage's steps that are done.
            details: Comma-separated figures. Those at the end are dropped if the line is too long.
        """
        text = f"{self._stage}: {done} of {self._steps} steps; {details}".removesuffix("; ")
        if done == self._steps or time.monotonic() - self._logged_at >= _LOG_EVERY_S:
            self._logged_at = time.monotonic()
            _logger.info("%s", text, extra=JSON_ONLY)

        if self._bar is not None and self._task is not None:
            used_columns = _BAR_COLUMNS + len(f"{self._stage}  {self._steps}/{self._steps} 00:00:00 00:00:00 ")
            self._bar.update(
                self._task,
                completed=done,
                description=_drop_details_to_fit(details, self._console.width - used_columns),
            )
        elif done == self._steps or time.monotonic() - self._shown_at >= _PLAIN_EVERY_S:
            self._shown_at = time.monotonic()
            self._print(_drop_details_to_fit(text, _PLAIN_LINE_COLUMNS))

    def line(self, text: str) -> None:
        """Print a line, above the bar if there is one. A leading ``note:`` or ``warning:`` sets its level in the log."""
        label, _, message = text.partition(": ")
        level = _LEVEL_BY_LABEL.get(label, logging.INFO)
        _logger.log(level, "%s", message if label in _LEVEL_BY_LABEL else text, extra=JSON_ONLY)
        self._print(text)

    def _print(self, text: str) -> None:
        """Print a line without logging it."""
        try:
            self._console.print(text, highlight=False, markup=False, emoji=False, soft_wrap=True)
        except OSError:  # This happens if the output goes to a file on a full disk.
            # An empty capture clears Rich's buffer, which would otherwise repeat the line.
            with suppress(OSError), self._console.capture():
                pass

    def close(self) -> None:
        """Stop updating the bars, and leave them on the screen."""
        if self._bar is not None:
            self._bar.stop()
            self._bar = self._task = None


def make_console() -> Console:
    """Create the console for standard output, which prints text as it is."""
    return Console(highlight=False, markup=False, emoji=False)


def _drop_details_to_fit(text: str, columns: int) -> str:
    """Drop comma-separated items from the end of ``text`` until it fits into ``columns``, or only one is left."""
    while len(text) > columns and ", " in text:
        text = text.rpartition(", ")[0]
    return text
