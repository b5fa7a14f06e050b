"""Shows the progress of an animation, live on a terminal and in plain lines elsewhere, and describes the result."""

import time
from collections.abc import Iterator, Mapping, Sequence
from contextlib import contextmanager
from dataclasses import asdict
from typing import Any

from rich.console import Console
from rich.progress import (
    BarColumn,
    MofNCompleteColumn,
    Progress,
    TextColumn,
    TimeElapsedColumn,
    TimeRemainingColumn,
)

from faceloom.animation.animate import Animation, Report
from faceloom.animation.results import TABLE
from faceloom.runtime.failures import failure_lines
from faceloom.runtime.progress import duration
from faceloom.storage.location import AnyPath, location

_PLAIN_EVERY_S = 10.0


@contextmanager
def step_display(console: Console) -> Iterator[Report]:
    """Yield a function that shows progress: the name of the task, how much of it is done, and how much there is."""
    if not console.is_terminal:
        yield _Lines(console).report
        return
    columns = (BarColumn(), MofNCompleteColumn(), TimeElapsedColumn(), TextColumn("left:"), TimeRemainingColumn())
    with Progress(TextColumn("{task.description}"), *columns, console=console, refresh_per_second=4) as bar:
        tasks: dict[str, Any] = {}

        def show(doing: str, done: int, of: int) -> None:
            if doing not in tasks:
                tasks[doing] = bar.add_task(doing, total=of)
            bar.update(tasks[doing], completed=done, total=of)

        yield show


class _Lines:
    """Prints a line when a task begins and every ten seconds after that, with the time left."""

    def __init__(self, console: Console) -> None:
        self._console = console
        self._doing = ""
        self._began = self._told = 0.0

    def report(self, doing: str, done: int, of: int) -> None:
        now = time.monotonic()
        if doing != self._doing:
            self._doing = doing
            self._began = now
        elif now - self._told < _PLAIN_EVERY_S:
            return
        self._told = now
        spent = now - self._began
        left = f", {duration(spent / done * (of - done))} left" if done and spent > 1 else ""
        self._console.print(f"{doing}: {done} of {of}{left}", highlight=False, soft_wrap=True)


def as_dict(made: Animation, checkpoint: str, digest: str) -> dict[str, Any]:
    """The result, as ``--json`` prints it."""
    cells = asdict(made) | {"out": str(made.out), "duration_s": made.duration_s}
    cells["side_by_side"] = str(made.side_by_side) if made.side_by_side else None
    return cells | {"checkpoint": checkpoint, "checkpoint_digest": digest}


def as_line(made: Animation) -> str:
    """The result in one line of text."""
    sound = "with the driving video's audio" if made.sound else "silent"
    size = f"{made.width}x{made.height} px" + (", blended back into the portrait" if made.stitched else "")
    return (
        f"{made.out}: {made.frames} frames, {made.duration_s:.2f} s at {made.fps} fps, {size}, {sound}; seed "
        f"{made.seed}, took {duration(made.took_s)}"
    )


def outcome_lines(rows: Sequence[Mapping[str, Any]], folder: AnyPath) -> Iterator[str]:
    """How many pairs of a batch were animated, and the first ones that failed."""
    folder = location(folder)
    failed = [row for row in rows if row["outcome"] == "failed"]
    yield f"{folder}: {len(rows) - len(failed)} animated, {len(failed)} failed; results: {folder / TABLE}"
    yield from failure_lines(failed, "name")
    if failed:
        yield "run the same command again to retry them"
