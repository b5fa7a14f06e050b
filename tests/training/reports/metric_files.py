"""Log made-up metrics, and read them back."""

import io
import json
from pathlib import Path
from typing import Any

from rich.console import Console

from faceloom.training.config import MetricsConfig
from faceloom.training.reports.metrics import Interval, Metrics

INTERVAL = Interval(
    steps=10,
    loss=0.25,
    loss_max=0.5,
    grad_norm=1.5,
    lr=1e-5,
    samples=5120,
    seconds=1000.0,
    data_wait_s=4.0,
    memory_gib=61.5,
    memory_reserved_gib=70.0,
)


def metrics(out: Path, *, rank: int = 0, resumed_at: int = 0, console: Console | None = None, **config: Any) -> Metrics:
    return Metrics(
        MetricsConfig(**config),
        out,
        rank=rank,
        world=32,
        peak=312e12,
        resumed_at=resumed_at,
        console=console or Console(file=io.StringIO()),
    )


def lines(out: Path) -> list[dict[str, Any]]:
    return [json.loads(line) for line in (out / "metrics.jsonl").read_text().splitlines()]
