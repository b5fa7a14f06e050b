"""Reports what the demo's run through the paper's stages has learned."""

import json
from pathlib import Path
from typing import Any

from faceloom.storage.location import AnyPath, location


def loss_line(run: AnyPath) -> str:
    """How many steps the run in ``run`` took, and how the loss changed in its first stage."""
    run = location(run)
    told = [line for line in _read_metrics(run) if "loss" in line]
    losses = [line["loss"] for line in told if line["stage"] == told[0]["stage"]]
    return (
        f"trained for {told[-1]['step']} steps on these samples; in the first stage, the loss went from {losses[0]:.2f} to "
        f"{losses[-1]:.2f}"
    )


def _read_metrics(run: Path) -> list[dict[str, Any]]:
    return [json.loads(line) for line in (run / "metrics.jsonl").read_text().splitlines()]
