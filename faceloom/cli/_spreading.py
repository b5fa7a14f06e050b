"""What the commands share that work through the parts of a dataset: a cluster if it pays, and counted progress."""

import time
from collections.abc import Iterator
from contextlib import contextmanager

import typer

from faceloom.host._counting import showing_counts
from faceloom.host._plural import counted

_EVERY_S = 10.0


@contextmanager
def spreading(doing: str, address: str | None) -> Iterator[None]:
    """Allow the block a cluster, and say on standard error how far its long loops are."""
    from faceloom.shards._format.spreading import allowing_cluster

    told_s = time.monotonic()

    def tell(done: int, total: int | None, unit: str) -> None:
        nonlocal told_s
        if time.monotonic() - told_s >= _EVERY_S:
            told_s = time.monotonic()
            count = counted(done, unit) if total is None else f"{done} of {counted(total, unit)}"
            typer.echo(f"{doing}: {count}", err=True)

    with allowing_cluster(address), showing_counts(tell):
        yield
