"""What the commands share that work through the parts of a dataset: a cluster if it pays, and counted progress."""

from collections.abc import Iterator
from contextlib import contextmanager

import typer

from faceloom.host._counting import ProgressThrottle, format_count, use_progress_display


@contextmanager
def cluster_with_progress(doing: str, address: str | None) -> Iterator[None]:
    """Allow the block a cluster, and say on standard error how far its long loops are."""
    from faceloom.shards._format.spreading import allow_cluster

    throttle = ProgressThrottle()

    def tell(done: int, total: int | None, unit: str) -> None:
        if throttle.is_due(done):
            typer.echo(f"{doing}: {format_count(done, total, unit)}", err=True)

    with allow_cluster(address), use_progress_display(tell):
        yield
