"""Summarise the result of the demo's training run, which goes through the paper's training stages."""

import json
from pathlib import Path
from typing import Any

from faceloom.storage.location import AnyPath, location


def loss_line(run: AnyPath) -> str:
    """Return a line that says how many steps a run took, and how the loss changed in its first stage.

    Args:
        run: The folder of the run.
    """
    run = location(run)

    # Skip the lines with validation results, which have no `loss`.
    reports = [report for report in _read_metrics(run) if "loss" in report]
    losses = [report["loss"] for report in reports if report["stage"] == reports[0]["stage"]]
    return (
        f"To test the training stages, a toy model was trained for {reports[-1]['step']} steps; in the first stage, "
        f"the loss went from {losses[0]:.2f} to {losses[-1]:.2f}"
    )


def _read_metrics(run: Path) -> list[dict[str, Any]]:
    """Return the parsed lines of the ``metrics.jsonl`` in a run's folder."""
    return [json.loads(line) for line in (run / "metrics.jsonl").read_text().splitlines()]
