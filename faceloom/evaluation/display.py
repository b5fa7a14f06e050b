"""Format the output of ``faceloom evaluate`` from the summary that :func:`faceloom.evaluation.output.summary` returns."""

from collections.abc import Mapping
from typing import Any

from rich.table import Table

_MAX_LINES = 10
"""How many notes, and how many failures, are listed."""


def summary_table(summary: Mapping[str, Any]) -> Table:
    """Return a table with the mean, the coverage and the number of videos of every metric that has a value."""
    table = Table("metric", box=None, header_style="bold", caption_justify="left")
    table.columns[0].no_wrap = True
    for name in ("mean", "unit", "ideal", "coverage", "videos"):
        table.add_column(name, justify="left" if name == "unit" else "right")
    for name, metric in summary["metrics"].items():
        if metric["mean"] is not None:
            arrow = "↓" if metric["better"] == "lower" else "↑"
            ideal_text = arrow if metric["ideal"] is None else f"{metric['ideal']:g} {arrow}"
            coverage_text = "" if metric["coverage"] is None else f"{metric['coverage']:.0%}"
            videos_text = f"{metric['videos']}/{summary['videos']}"
            table.add_row(name, f"{metric['mean']:.4g}", metric["unit"], ideal_text, coverage_text, videos_text)
            if name.endswith("_fid"):  # Explain each FID, because several different numbers go by this name.
                table.caption = f"{table.caption or ''}{name}: {metric['meaning']}\n"
    return table


def list_remarks(summary: Mapping[str, Any]) -> list[str]:
    """Return the lines to print for the first notes, the first failed videos, and any note about the model."""
    notes = [f"note: {note}" for note in dict.fromkeys(entry["note"] for entry in summary["notes"])]
    failures = [
        f"failed (not included in the means): {failure['video']}: {failure['reason']}" for failure in summary["failed"]
    ]
    for lines in (notes, failures):
        if len(lines) > _MAX_LINES:
            lines[_MAX_LINES:] = [f"and {len(lines) - _MAX_LINES} more in summary.json"]
    model_notes = [f"note: {summary['model_note']}"] if summary.get("model_note") else []
    return notes + failures + model_notes


def absent_lines(summary: Mapping[str, Any]) -> list[str]:
    """Return one line for each reason why metrics have no value, with the names of these metrics."""
    names_by_reason: dict[str, list[str]] = {}
    for name, metric in summary["metrics"].items():
        if metric["mean"] is None:
            names_by_reason.setdefault(metric["reason"] or "no video has a value that counts in the mean", []).append(
                name
            )
    return [f"not measured: {', '.join(names)}: {reason}" for reason, names in names_by_reason.items()]
