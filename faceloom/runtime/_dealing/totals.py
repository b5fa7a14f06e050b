"""Adds the reports of the crews up to the progress of the run."""

import time
from collections import Counter
from collections.abc import Sequence

from faceloom.runtime._dealing.crew import TurnReport
from faceloom.runtime.progress import Progress


def add_report_counts(total: Progress, before: TurnReport | None, report: TurnReport) -> None:
    """Add what a crew has counted between two reports."""
    old = before.progress if before else Progress(0)
    new = report.progress
    total.decided += new.decided - old.decided
    total.blocks_committed += len(report.committed)
    for name in ("outcomes", "losses", "retries", "recycled"):
        counts = Counter(getattr(total, name))
        counts.update(getattr(new, name))
        counts.subtract(getattr(old, name))
        setattr(total, name, counts)


def subtract_uncommitted(total: Progress, last: TurnReport) -> None:
    """Take back what a lost crew had decided but not committed."""
    total.decided -= last.open_decided
    total.outcomes.subtract(last.open_outcomes)


def update_live_progress(total: Progress, pools: Sequence[str], reports: Sequence[TurnReport]) -> None:
    """Set what is going on now, from the last report of each crew."""
    crews = [report.progress for report in reports]
    now = time.monotonic()
    total.in_work = {pool: sum(each.in_work.get(pool, 0) for each in crews) for pool in pools}
    total.workers = {pool: sum(each.workers.get(pool, 0) for each in crews) for pool in pools}
    total.oldest = max((each.oldest for each in crews if each.oldest), key=lambda one: one.seconds, default=None)
    total.pace.note(total.decided, now)
    total._footage_pace.note(total._decided_s, now)
