"""Formats what ``faceloom evaluate`` prints."""

from collections.abc import Mapping
from typing import Any

from rich.table import Table

_MOST_LINES = 10


def summary_table(summary: Mapping[str, Any]) -> Table:
    """The mean, coverage and number of videos of every metric that has a value."""
    table = Table("metric", box=None, header_style="bold", caption_justify="left")
    table.columns[0].no_wrap = True
    for name in ("mean", "unit", "ideal", "coverage", "videos"):
        table.add_column(name, justify="left" if name == "unit" else "right")
    for name, metric in summary["metrics"].items():
        if metric["mean"] is not None:
            arrow = "↓" if metric["better"] == "lower" else "↑"
            ideal = arrow if metric["ideal"] is None else f"{metric['ideal']:g} {arrow}"
            coverage = "" if metric["coverage"] is None else f"{metric['coverage']:.0%}"
            videos = f"{metric['videos']}/{summary['videos']}"
            table.add_row(name, f"{metric['mean']:.4g}", metric["unit"], ideal, coverage, videos)
            if name.endswith("_fid"):  # several numbers go by this name
                table.caption = f"{table.caption or ''}{name}: {metric['meaning']}\n"
    return table


def _list_remarks(summary: Mapping[str, Any]) -> list[str]:
    """The first notes and failures."""
    notes = [f"note: {note}" for note in dict.fromkeys(each["note"] for each in summary["notes"])]
    failed = [f"failed, and in no mean: {each['video']}: {each['reason']}" for each in summary["failed"]]
    for lines in (notes, failed):
        if len(lines) > _MOST_LINES:
            lines[_MOST_LINES:] = [f"and {len(lines) - _MOST_LINES} more in summary.json"]
    model = [f"note: {summary['model_note']}"] if summary.get("model_note") else []
    return notes + failed + model


def absent_lines(summary: Mapping[str, Any]) -> list[str]:
    """One line per reason why metrics have no value."""
    by_reason: dict[str, list[str]] = {}
    for name, metric in summary["metrics"].items():
        if metric["mean"] is None:
            by_reason.setdefault(metric["reason"] or "no video has a value that counts in the mean", []).append(name)
    return [f"not measured: {', '.join(names)}: {reason}" for reason, names in by_reason.items()]
