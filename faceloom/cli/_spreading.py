"""What the commands share that work through the parts of a dataset: a cluster if it pays, and counted progress."""

from collections.abc import Iterator
from contextlib import contextmanager

import typer

from faceloom.host._counting import Throttle, format_count, showing_counts


@contextmanager
def spreading(doing: str, address: str | None) -> Iterator[None]:
    """Allow the block a cluster, and say on standard error how far its long loops are."""
    from faceloom.shards._format.spreading import allowing_cluster

    throttle = Throttle()

    def tell(done: int, total: int | None, unit: str) -> None:
        if throttle.is_due(done):
            typer.echo(f"{doing}: {format_count(done, total, unit)}", err=True)

    with allowing_cluster(address), showing_counts(tell):
        yield
