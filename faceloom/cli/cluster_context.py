"""A shared context for the commands that read or rewrite a whole dataset: an optional Ray cluster, and progress lines."""

from collections.abc import Iterator
from contextlib import contextmanager

import typer

from faceloom.host.messages.progress_hook import ProgressThrottle, format_count, use_progress_display


@contextmanager
def cluster_with_progress(activity: str, address: str | None) -> Iterator[None]:
    """Let the ``with`` block spread its work over a Ray cluster, and print the progress of its long loops on standard
    error.

    Args:
        activity: The prefix of each progress line, such as ``verifying``.
        address: The cluster to use, even for little data. If None, the default cluster is used, and only for much data.
    """
    from faceloom.shards.catalogue.parallel_map import allow_cluster

    throttle = ProgressThrottle()

    def print_progress(num_done: int, total: int | None, unit: str) -> None:
        if throttle.is_due(num_done):
            typer.echo(f"{activity}: {format_count(num_done, total, unit)}", err=True)

    with allow_cluster(address), use_progress_display(print_progress):
        yield
