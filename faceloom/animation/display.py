"""Show the progress of an animation, and format its result.

A terminal gets live progress bars, and any other output gets plain lines.
"""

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

from faceloom.animation.animate import Animation
from faceloom.animation.batch.results import TABLE
from faceloom.animation.progress import ProgressCallback
from faceloom.host.messages.numbers import format_duration
from faceloom.runtime.failures import failure_lines
from faceloom.storage.location import AnyPath, location

_LINE_INTERVAL_S = 10.0
"""The minimum time between two plain progress lines of one task."""


@contextmanager
def step_display(console: Console) -> Iterator[ProgressCallback]:
    """Yield a callback that shows progress, given a task's name, its finished units and its total units."""
    if not console.is_terminal:
        yield _PlainProgress(console).report
        return
    with Progress(
        TextColumn("{task.description}"),
        BarColumn(),
        MofNCompleteColumn(),
        TimeElapsedColumn(),
        TextColumn("left:"),
        TimeRemainingColumn(),
        console=console,
        refresh_per_second=4,
    ) as bar:
        task_ids: dict[str, Any] = {}

        def show(task: str, num_done: int, total: int) -> None:
            if task not in task_ids:
                task_ids[task] = bar.add_task(task, total=total)
            bar.update(task_ids[task], completed=num_done, total=total)

        yield show


class _PlainProgress:
    """Prints a progress line when a task begins, and at most every ten seconds after that, with the estimated time left."""

    def __init__(self, console: Console) -> None:
        self._console = console
        self._task = ""
        self._start_time = self._last_print_time = 0.0

    def report(self, task: str, num_done: int, total: int) -> None:
        """Print the progress if the task is new, or if the last line is old enough."""
        now = time.monotonic()
        if task != self._task:
            self._task = task
            self._start_time = now
        elif now - self._last_print_time < _LINE_INTERVAL_S:
            return
        self._last_print_time = now
        elapsed_s = now - self._start_time
        time_left_text = (
            f", {format_duration(elapsed_s / num_done * (total - num_done))} left" if num_done and elapsed_s > 1 else ""
        )
        self._console.print(f"{task}: {num_done} of {total}{time_left_text}", highlight=False, soft_wrap=True)


def as_dict(animation: Animation, checkpoint: str, digest: str) -> dict[str, Any]:
    """Return the description of a finished video as ``--json`` prints it.

    Args:
        animation: The finished video.
        digest: The checkpoint's SHA-256 digest.
    """
    fields = asdict(animation) | {"out": str(animation.out), "duration_s": animation.duration_s}
    fields["side_by_side"] = str(animation.side_by_side) if animation.side_by_side else None
    return fields | {"checkpoint": checkpoint, "checkpoint_digest": digest}


def as_line(animation: Animation) -> str:
    """Describe a finished video in one line of text."""
    audio_text = "with the driving video's audio" if animation.sound else "without audio"
    size_text = f"{animation.width}x{animation.height} px" + (
        ", blended back into the portrait" if animation.stitched else ""
    )
    return (
        f"{animation.out}: {animation.frames} frames, {animation.duration_s:.2f} s at {animation.fps} fps, "
        f"{size_text}, {audio_text}; seed "
        f"{animation.seed}, took {format_duration(animation.took_s)}"
    )


def outcome_lines(rows: Sequence[Mapping[str, Any]], folder: AnyPath) -> Iterator[str]:
    """Yield the lines that summarise a batch: how many pairs were animated, and the first ones that failed.

    Args:
        rows: The rows of the batch's table of results.
        folder: The batch's output folder.
    """
    folder = location(folder)
    failed_rows = [row for row in rows if row["outcome"] == "failed"]
    yield f"{folder}: {len(rows) - len(failed_rows)} animated, {len(failed_rows)} failed; results: {folder / TABLE}"
    yield from failure_lines(failed_rows, "name")
    if failed_rows:
        yield "run the same command again to retry the failed pairs"
