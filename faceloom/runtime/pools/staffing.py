"""Decide how many workers each of an engine's pools has, as nodes join and leave and as the work runs out.

A pool is *starved* if it has work but no worker. Times are seconds on the monotonic clock.
"""

from collections import defaultdict
from collections.abc import Callable, Mapping, Sequence
from logging import getLogger

from faceloom.errors import UserError
from faceloom.runtime import executor
from faceloom.runtime.nodes.roster import describe_barred_nodes
from faceloom.runtime.pools.pool import Pool
from faceloom.runtime.pools.spec import PoolSpec
from faceloom.runtime.progress import Progress
from faceloom.runtime.suspension import PauseTracker

logger = getLogger(__name__)

_STARVED_S = 30.0
"""How long a pool that lacks resources for any worker waits before another pool must give up a worker."""
SLOW_START_S = 60.0
"""A pool that has had work but no worker for this long is reported as waiting, even if no cause is known."""
LOADING_TIMEOUT_S = 180.0
"""How long a pool's first worker may take to load its models before the engine tries to make room for it."""
LOADING_MESSAGE = "it is still loading its models; on a shared cluster, it may also be waiting for resources"


class PoolStaffing[ItemT, ResultT]:
    """Creates the pools of an engine, and divides the cluster's resources among them.

    Args:
        specs: The pools, in the order in which an item passes through them.
        sizes: Returns the number of workers for each pool, given the cluster's total resources.
        progress: Receives the reasons why pools are waiting.
        wait_s: How long a pool may be starved before the run ends.
    """

    def __init__(
        self,
        specs: Sequence[PoolSpec[ItemT, ResultT]],
        sizes: Callable[[Mapping[str, float]], Sequence[int]] | None,
        progress: Progress,
        suspensions: PauseTracker,
        wait_s: float,
    ) -> None:
        self.sizes = sizes
        self._specs = specs
        self._progress = progress
        self._suspensions = suspensions
        self._wait_s = wait_s
        self._pools: list[Pool[ItemT, ResultT]] = []
        self._resources: Mapping[str, float] = {}
        self._num_nodes = 1
        self._starved_since: dict[str, float] = {}
        """For each starved pool, the time at which its wait began."""

    def make_pools(self, on_demand: bool, num_nodes: int) -> list[Pool[ItemT, ResultT]]:
        """Create and return the pools.

        Args:
            on_demand: Start workers only when there is work, except in later pools that might then not fit.
        """
        self._resources = executor.count_resources()
        self._num_nodes = num_nodes
        can_start_later = self._can_start_later_pools_on_demand([spec.workers for spec in self._specs])

        # Create the last pool first. If not all workers fit, an earlier pool must not take the last place from a later
        # one.
        self._pools = []
        for spec in reversed(self._specs):
            self._pools.insert(0, Pool(spec, on_demand and (can_start_later or spec is self._specs[0])))
        return self._pools

    def _can_start_later_pools_on_demand(self, sizes: Sequence[int]) -> bool:
        """Return whether the workers of later pools will find room whenever they start.

        That requires a single node on which pools of these ``sizes`` all fit. With several nodes, the first pool might
        take the CPUs of exactly those nodes that have GPUs.
        """
        # The tolerance absorbs rounding errors in sums of fractional CPUs and GPUs.
        do_all_fit = all(
            amount <= self._resources.get(kind, 0.0) + 1e-6
            for kind, amount in self._sum_requested_resources(sizes).items()
        )
        return do_all_fit and self._num_nodes == 1

    def _sum_requested_resources(self, sizes: Sequence[int]) -> dict[str, float]:
        """Return the total amount of each resource that the pools need if they have these numbers of workers."""
        requested: dict[str, float] = defaultdict(float)
        for spec, size in zip(self._specs, sizes, strict=True):
            for kind, amount in spec.needs.items():
                requested[kind] += amount * size
        return requested

    def dismiss_spare_workers(self) -> None:
        """Stop idle workers of earlier pools that no more work can reach, so that later pools can have their memory.

        Call this only once all blocks have been opened.
        """
        for pool in self._pools[:-1]:
            if not pool.queued:
                pool.dismiss_idle()

            # These jobs may still reach the later pools, which therefore keep their workers.
            if pool.has_jobs:
                return

    def follow_cluster(self, resources: Mapping[str, float], num_nodes: int) -> None:
        """Adjust the number of workers when nodes have joined or left."""
        self._num_nodes = num_nodes
        previous_resources = self._resources
        self._resources = resources
        for spec in self._specs:  # Workers on a new node need time to start, so restart the wait.
            if any(
                previous_resources.get(kind, 0.0) < amount <= resources.get(kind, 0.0)
                for kind, amount in spec.needs.items()
            ):
                self._starved_since.pop(spec.name, None)

        # Recompute the sizes only if the total of a resource that some pool uses has changed.
        kinds = {kind for spec in self._specs for kind in spec.needs}
        if self.sizes is None or all(resources.get(kind, 0.0) == previous_resources.get(kind, 0.0) for kind in kinds):
            return
        try:
            sizes = self.sizes(resources)
        except UserError:
            return  # There is no room for one worker of each pool, which `relieve_starved_pools` handles.
        for pool in self._pools[1:]:
            pool.on_demand = self._can_start_later_pools_on_demand(sizes)
        for pool, size in reversed(list(zip(self._pools, sizes, strict=True))):
            if size != pool.target:
                logger.info("%s workers: %d now, %d before", pool.spec.name, size, pool.target)
            pool.resize(size)

    def relieve_starved_pools(self, now: float) -> None:
        """Stop a worker of another pool to make room for a pool that has had work but no worker for some time.

        This can be necessary after the loss of a node, when the replacements of its workers have taken all the
        remaining room. The reasons for waiting are recorded in the progress.

        Raises:
            UserError: If a pool has waited for ``wait_s``.
        """
        previous_reasons = self._progress.waiting
        self._progress.waiting = {}
        for pool in self._pools:
            name = pool.spec.name
            if pool.living or pool.doubted or pool.unheard or not pool.queued:
                self._starved_since.pop(name, None)
                continue

            starved_s = self._suspensions.count_running_s(self._starved_since.setdefault(name, now), now)
            shortage = describe_barred_nodes(pool.spec.needs) or self._describe_shortage(pool)

            # `gpus.fault` describes the last GPU on which the pool's workers kept failing, and is None if there is
            # none.
            wait_reason = pool.gpus.fault or shortage or LOADING_MESSAGE
            if pool.gpus.fault or shortage or starved_s >= SLOW_START_S:
                self.report_waiting(name, wait_reason, previous_reasons)
            if starved_s >= self._wait_s:
                raise UserError(
                    f"no {name} worker could start within {self._wait_s:g} s: {wait_reason}; fix this, then run the same "
                    "command again"
                )

            # Take the place from the pool with the most workers, but leave it at least one.
            donor = max(
                (other_pool for other_pool in self._pools if other_pool is not pool),
                key=lambda candidate: candidate.living,
                default=None,
            )
            patience_s = _STARVED_S if shortage else LOADING_TIMEOUT_S
            if donor is not None and donor.living > 1 and starved_s >= patience_s:
                logger.warning(
                    "stopping a %s worker to free resources for a %s worker: %s", donor.spec.name, name, wait_reason
                )
                donor.resize(donor.living - 1)
                self._starved_since[name] = now

    def report_waiting(self, pool: str, wait_reason: str, previous_reasons: Mapping[str, str]) -> None:
        """Record in the progress why ``pool`` has no worker, and log the reason if it has changed."""
        self._progress.waiting[pool] = wait_reason
        if wait_reason != previous_reasons.get(pool):
            logger.info("no %s worker yet: %s", pool, wait_reason, extra={"stage": pool})

    def _describe_shortage(self, starved_pool: Pool[ItemT, ResultT]) -> str | None:
        """Describe the resource that is too scarce for one worker of this pool beside the others, or return None if
        none is.
        """
        requested = self._sum_requested_resources([1 if pool is starved_pool else pool.size for pool in self._pools])
        for kind, amount in starved_pool.spec.needs.items():
            total = self._resources.get(kind, 0.0)
            if total < amount:
                return f"it needs {amount:g} {kind}, but the cluster has {total:g}"
            if amount and requested[kind] > total + 1e-6:
                return f"it needs {amount:g} {kind}, but other workers occupy the cluster's {total:g}"
        return None
