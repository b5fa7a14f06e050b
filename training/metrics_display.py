"""Display of a training run: a live bar on a terminal, otherwise a plain line at intervals."""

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

_PLAIN_EVERY_S = 10.0
_PLAIN_COLUMNS = 100
_BAR_COLUMNS = 10


class Display:
    """One bar per stage. Without a terminal, a line every 10 s and one for the last step of a stage."""

    def __init__(self, console: Console) -> None:
        self._console = console
        self._has_bar = console.is_terminal
        self._stage = ""
        self._steps = 0
        self._shown_at = -_PLAIN_EVERY_S
        self._bar: Progress | None = None
        self._task: TaskID | None = None

    def begin(self, stage: str, steps: int) -> None:
        """Begin the next stage, which has ``steps`` steps."""
        self._stage = stage
        self._steps = steps
        if not self._has_bar:
            return
        if self._bar is None:
            columns = (
                TextColumn("{task.fields[stage]}", markup=False),
                BarColumn(bar_width=_BAR_COLUMNS),
                MofNCompleteColumn(),
                TimeElapsedColumn(),
                TimeRemainingColumn(),
                TextColumn("{task.description}", markup=False),
            )
            self._bar = Progress(*columns, console=self._console)
            self._bar.start()
        self._task = self._bar.add_task("", total=steps, stage=stage)

    def progress(self, done: int, details: str) -> None:
        """Show that ``done`` steps of the stage are done, with as many comma-separated ``details`` as fit the line."""
        if self._bar is not None and self._task is not None:
            taken = _BAR_COLUMNS + len(f"{self._stage}  {self._steps}/{self._steps} 00:00:00 00:00:00 ")
            self._bar.update(self._task, completed=done, description=_shorten(details, self._console.width - taken))
        elif done == self._steps or time.monotonic() - self._shown_at >= _PLAIN_EVERY_S:
            self._shown_at = time.monotonic()
            self.line(
                _shorten(f"{self._stage}: {done} of {self._steps} steps; {details}".removesuffix("; "), _PLAIN_COLUMNS)
            )

    def line(self, text: str) -> None:
        """Print a line, above the bar if there is one."""
        try:
            self._console.print(text, highlight=False, markup=False, emoji=False, soft_wrap=True)
        except OSError:  # the output goes to a file on a full disk
            with suppress(OSError), self._console.capture():  # empties Rich's buffer, which would repeat the line
                pass

    def close(self) -> None:
        """Stop updating the bars, and leave them on the screen."""
        if self._bar is not None:
            self._bar.stop()
            self._bar = self._task = None


def _shorten(text: str, columns: int) -> str:
    while len(text) > columns and ", " in text:
        text = text.rpartition(", ")[0]
    return text
