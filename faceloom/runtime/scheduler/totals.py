"""Combine the reports of the node engines into the progress of the whole run."""

import time
from collections import Counter
from collections.abc import Sequence

from faceloom.runtime.progress import Progress
from faceloom.runtime.scheduler.node_engine import TurnReport


def add_report_counts(total: Progress, previous_report: TurnReport | None, report: TurnReport) -> None:
    """Add to ``total`` what one node engine has counted since its previous report, or since its start if there is none."""
    # A report's progress is cumulative since the engine started, while `committed` lists only the blocks of one turn.
    # `decided` counts the finished items.
    old_progress = previous_report.progress if previous_report else Progress(0)
    new_progress = report.progress
    total.decided += new_progress.decided - old_progress.decided
    total.blocks_committed += len(report.committed)
    for name in ("outcomes", "losses", "retries", "recycled"):
        counts = Counter(getattr(total, name))
        counts.update(getattr(new_progress, name))
        counts.subtract(getattr(old_progress, name))
        setattr(total, name, counts)


def subtract_uncommitted(total: Progress, last_report: TurnReport) -> None:
    """Subtract from ``total`` the items that a lost node engine had finished but not committed."""
    total.decided -= last_report.open_decided
    total.outcomes.subtract(last_report.open_outcomes)


def update_live_progress(total: Progress, pools: Sequence[str], reports: Sequence[TurnReport]) -> None:
    """Update the worker counts, the slowest item and the rates in ``total``, from the latest report of each node engine."""
    node_progresses = [report.progress for report in reports]
    now = time.monotonic()

    # `in_work` counts each pool's busy workers, and `oldest` is the item that has been running longest.
    total.in_work = {pool: sum(progress.in_work.get(pool, 0) for progress in node_progresses) for pool in pools}
    total.workers = {pool: sum(progress.workers.get(pool, 0) for progress in node_progresses) for pool in pools}
    total.oldest = max(
        (progress.oldest for progress in node_progresses if progress.oldest),
        key=lambda oldest: oldest.seconds,
        default=None,
    )

    # Update the estimates of items per second, and of seconds of footage per second.
    total.pace.note(total.decided, now)
    total.footage_pace.note(total.decided_s, now)
