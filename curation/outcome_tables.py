"""Format the tables of a run's outcomes: counts of videos, durations of footage, and a list of all videos."""

from collections.abc import Mapping
from typing import Any

import pyarrow as pa
import pyarrow.compute as pc
from rich.console import Console
from rich.table import Table
from rich.text import Text

from faceloom.arrow.changed_columns import with_columns
from faceloom.curation.accounting.account import TimeBreakdown
from faceloom.curation.accounting.words import format_time_percent, label_outcome
from faceloom.curation.ledger import manifest_rows
from faceloom.host.messages.numbers import format_footage
from faceloom.host.messages.plural import pluralize
from faceloom.shards.format.photos import PHOTO_OUTCOME_LABEL, PHOTO_RULE
from faceloom.shards.format.source_identity import format_sources


def outcome_counts(ledger: pa.Table) -> list[tuple[str, str, int]]:
    """Count the rows of a ledger by outcome and reason.

    Returns:
        Tuples ``(outcome, rule or error, count)``, ordered by outcome (kept, rejected, failed, unknown) and then by
        descending count. The reason is empty if there is none. ``unknown`` is a video without a sample that no rule
        rejects under settings that were applied later.
    """
    reasons = pc.fill_null(pc.coalesce(ledger["rule"], ledger["error"]), "")
    table = pa.table({"outcome": ledger["outcome"], "because": reasons})
    counts = table.group_by(["outcome", "because"]).aggregate([("outcome", "count")]).to_pylist()
    outcome_rank = {"kept": 0, "rejected": 1, "failed": 2, "unknown": 3}
    rows = [(row["outcome"], row["because"], row["outcome_count"]) for row in counts]
    return sorted(rows, key=lambda row: (outcome_rank[row[0]], -row[2], row[1]))


def outcome_table(ledger: pa.Table, *, has_segments: bool = False) -> Table:
    """Return a table that counts the videos, and their further windows if there are any, by outcome and rule or error.

    Each segment of a long video has its own outcome, so with ``has_segments`` the heading says that they are counted.
    """
    clip_counts = outcome_counts(manifest_rows(ledger))
    row_counts = outcome_counts(ledger)
    clips_by_reason = {(outcome, reason): count for outcome, reason, count in clip_counts}

    table = Table(title="outcomes", title_justify="left")
    for column in ("outcome", "filter or error"):
        table.add_column(column)
    has_further_windows = len(ledger) > sum(clips_by_reason.values())
    heading = "videos or segments" if has_segments else "videos"
    for column in (heading, "additional samples") if has_further_windows else (heading,):
        table.add_column(column, justify="right")
    for outcome, reason, count in row_counts:
        num_clips = clips_by_reason.get((outcome, reason), 0)
        table.add_row(outcome, Text(reason), str(num_clips), *([str(count - num_clips)] if has_further_windows else []))
    return table


def build_time_table(breakdown: TimeBreakdown) -> Table:
    """Return a table of the footage's duration by outcome and reason.

    Each of ``breakdown.costs`` is one outcome and reason. Its ``seconds`` is its part of the footage's duration, and
    its ``full_seconds`` counts each person on screen separately. If that gives more time, it gets a column of its own.
    """
    total_s = breakdown.seconds
    notes = []
    if breakdown.unmeasured:
        notes.append(f"excluding {pluralize(breakdown.unmeasured, 'video')} of unknown length")
    if breakdown.estimated:
        notes.append(f"kept time is estimated for {pluralize(breakdown.estimated, 'sample', grouped=True)}")

    title = f"time: {format_footage(total_s)} in {pluralize(breakdown.sources, 'video', grouped=True)}"
    table = Table(title=title, title_justify="left", caption="; ".join(notes) or None, caption_justify="left")
    for column in ("outcome", "filter or error", "meaning"):
        table.add_column(column, overflow="fold")

    has_several_people = any(cost.full_seconds > cost.seconds + 0.01 for cost in breakdown.costs)
    has_failures = any(cost.outcome == "failed" for cost in breakdown.costs)
    percent_heading = "% of\nreadable" if has_failures and breakdown.unmeasured else "% of\ntotal"
    for column in ("footage", percent_heading, *(["time summed\nover people"] if has_several_people else [])):
        table.add_column(column, justify="right", no_wrap=True)

    for cost in breakdown.costs:
        if cost.full_seconds:
            label_cells = map(
                Text, (cost.outcome, cost.rule, label_outcome(cost.outcome, cost.rule) if cost.rule else "")
            )
            people_cells = [format_footage(cost.full_seconds, total_s)] if has_several_people else []
            percent_text = format_time_percent(cost.seconds, total_s, 1, has_failures=has_failures)
            table.add_row(*label_cells, format_footage(cost.seconds, total_s), percent_text, *people_cells)
    return table


def print_videos(ledger: pa.Table, console: Console) -> None:
    """Print each video and further window with its outcome, and then the message of each failure.

    This is meant for small datasets.
    """
    table = Table(title="videos", title_justify="left")
    for column in ("video", "outcome", "filter or error"):
        table.add_column(column, overflow="fold")
    for column in ("value", "threshold"):
        table.add_column(column, justify="right")
    rows = with_columns(ledger, source_key=format_sources(ledger)).to_pylist()
    for row in rows:
        # A good photo gives no sample, so the ledger lists it as rejected by this rule. Do not show it as a rejection.
        if row["rule"] == PHOTO_RULE:
            table.add_row(Text(_format_source(row)), PHOTO_OUTCOME_LABEL)
            continue
        numbers = ["" if row[name] is None else f"{row[name]:.4g}" for name in ("value", "threshold")]
        table.add_row(Text(_format_source(row)), row["outcome"], Text(row["rule"] or row["error"] or ""), *numbers)
    console.print(table)
    for row in rows:
        if row["outcome"] == "failed":
            text = f"failed in {row['stage']}: {_format_source(row)}: {row['message']}"
            console.print(text, highlight=False, markup=False, emoji=False, soft_wrap=True)


def _format_source(row: Mapping[str, Any]) -> str:
    """Return the source key of a ledger row. For a further window, append its number and time span."""
    if row.get("of_clip") is None:
        return str(row["source_key"])
    return f"{row['source_key']}, additional sample {row['window']}, {row['t0_s']:.2f} to {row['t1_s']:.2f} s"
