"""The steps that ``faceloom add``, ``measure`` and ``encode`` share between planning and the summary."""

from collections.abc import Callable, Iterable, Iterator
from contextlib import AbstractContextManager, contextmanager
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from rich.console import Console

from faceloom.runtime import logs
from faceloom.runtime.cluster import connect
from faceloom.runtime.nodes import predicted_resources
from faceloom.runtime.nodes.external_driver import refuse_external_driver
from faceloom.runtime.nodes.needs import require_on_nodes
from faceloom.runtime.progress import Progress, progress_display
from faceloom.shards.derivation.plan import SamplePlan
from faceloom.storage.transfers import attempts


@dataclass(frozen=True)
class SampleCommand:
    """One call of a command that runs over stored samples, with the options that all such commands have.

    Attributes:
        console: Receives the notes, the progress and the summary.
        address: The address of the Ray cluster to join.
        log_file: Where to write the log. By default, each layer or measure of a local dataset gets a file of its own.
        plan_only: Only print what would be done. Nothing is then downloaded, and no cluster is started.
    """

    console: Console
    address: str | None = None
    log_file: Path | None = None
    plan_only: bool = False

    def print_lines(self, *lines: str) -> None:
        """Print each line without wrapping or highlighting it."""
        for line in lines:
            self.console.print(line, highlight=False, soft_wrap=True)

    def fetch_models(self, plans: Iterable[SamplePlan[Any]]) -> None:
        """Download the models of all unfinished plans, so that a missing one is reported before any work has begun."""
        for plan in plans:
            if not self.plan_only and not plan.finished:
                # Fail before a slow download if this process cannot drive the cluster, for example through Ray Client.
                refuse_external_driver(self.address)
                plan.fetch_models()

    def find_resources(self, plan: SamplePlan[Any]) -> dict[str, float]:
        """Return the total resources for a plan's workers, after connecting to a cluster unless the job is small.

        ``--plan`` only predicts them.
        """
        require_on_nodes("folder", plan.dataset)  # The workers read the samples themselves.
        if self.plan_only:
            return predicted_resources.predict_total_resources(self.address)
        return connect(self.address, plan.workload)

    @contextmanager
    def open_run(self, plan: SamplePlan[Any]) -> Iterator[None]:
        """Write the log of a plan's run during the block, and retry remote transfers as its settings say."""
        log_file = self.log_file or logs.default_file(plan.dataset, f"{plan.command}.{plan.stored_name}")
        with attempts(plan.storage), logs.log_file(log_file, **plan.log_context):
            yield

    def show_progress(self, plan: SamplePlan[Any]) -> AbstractContextManager[Callable[[Progress], None]]:
        """Return a context that yields the function to which a plan's runner reports its progress."""
        return progress_display(self.console, plan.activity)
