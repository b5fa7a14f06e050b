"""Divide the workers of a run among the nodes of a cluster, and among its node engines."""

from collections import Counter
from collections.abc import Mapping, Sequence

from faceloom.runtime.nodes.roster import Resources
from faceloom.runtime.pools.workers import fits

WorkerSlots = Sequence[Mapping[str, int]]
"""For each pool, the number of seats on each node."""


def allocate_worker_slots(
    nodes: Mapping[str, Resources], needs: Sequence[Resources], sizes: Sequence[int]
) -> list[dict[str, int]]:
    """Spread the pools' workers over the nodes in proportion to each node's capacity, as far as they fit.

    Args:
        nodes: The resources of each node.
        needs: For each pool, the resources that one worker reserves.
        sizes: For each pool, the desired number of workers.

    Returns:
        For each pool, the number of seats on each node that has any.
    """
    free_resources = {node: dict(resources) for node, resources in sorted(nodes.items())}
    seats = list[dict[str, int]]()
    # Place the last pool first, because the first pool must not take the CPUs that workers on GPUs need.
    for pool_needs, size in reversed(list(zip(needs, sizes, strict=True))):
        nonzero_needs = {kind: amount for kind, amount in pool_needs.items() if amount}
        capacities = {
            node: min(fits(resources.get(kind, 0.0), nonzero_needs[kind]) for kind in nonzero_needs)
            for node, resources in free_resources.items()
        }
        seats.insert(0, _apportion(min(size, sum(capacities.values())), capacities))
        for node, count in seats[0].items():
            for kind, amount in nonzero_needs.items():
                free_resources[node][kind] -= count * amount
    return seats


def divide_worker_slots(slots: WorkerSlots, current_shares: Mapping[str, WorkerSlots]) -> dict[str, WorkerSlots]:
    """Return the new share of each node engine, keyed by its home.

    Each engine gets at least one seat in each pool, even if there are too few.

    Args:
        slots: All seats of the cluster.
        current_shares: The present share of each engine, which is empty for a new one.
    """
    # In the first pool, each engine has all the seats of its home, or one seat if its home has none.
    first_pool_shares = {home: {home: slots[0].get(home, 1)} for home in current_shares}

    # A node without an engine stays with the engine that already uses it, or else goes to the one with the fewest
    # seats.
    owners = {node: home for home, share in current_shares.items() if share for node in share[0]}
    for node in sorted(slots[0].keys() - current_shares.keys(), key=lambda node: (node not in owners, node)):
        first_pool_shares[
            owners.get(node) or min(first_pool_shares, key=lambda home: sum(first_pool_shares[home].values()))
        ][node] = slots[0][node]

    later_pool_shares = [_divide_later_pool(Counter(pool_seats), first_pool_shares) for pool_seats in slots[1:]]
    return {
        home: [first_pool_shares[home], *(pool_shares[home] for pool_shares in later_pool_shares)]
        for home in current_shares
    }


def _divide_later_pool(
    free_seats: Counter[str], first_pool_shares: Mapping[str, Mapping[str, int]]
) -> dict[str, dict[str, int]]:
    """Divide the seats of a later pool among the engines, and return each engine's seats by node.

    Each engine gets one seat, and the rest in proportion to its seats in the first pool. Where possible, they are on
    the same nodes as those. The assigned seats are subtracted from ``free_seats``.
    """
    weights = {home: sum(share.values()) for home, share in first_pool_shares.items()}

    # Counting the keys gives each engine its one guaranteed seat.
    num_missing = Counter(first_pool_shares.keys()) + Counter(
        _apportion(max(0, free_seats.total() - len(first_pool_shares)), weights)
    )
    shares: dict[str, dict[str, int]] = {home: {} for home in first_pool_shares}

    # First take seats on each engine's own nodes, and then on any node.
    for candidate_nodes in (first_pool_shares, dict.fromkeys(first_pool_shares, free_seats)):
        for home, nodes in candidate_nodes.items():
            for node in nodes if num_missing[home] else ():
                if count := min(num_missing[home], free_seats[node]):
                    shares[home][node] = count
                    num_missing[home] -= count
                    free_seats[node] -= count

    # An engine for which no seat was left gets an extra one on its home.
    return {home: share or {home: 1} for home, share in shares.items()}


def _apportion(total: int, weights: Mapping[str, int]) -> dict[str, int]:
    """Divide ``total`` in proportion to ``weights`` by the largest remainder method, omitting keys that get nothing."""
    total_weight = sum(weights.values()) or 1
    counts = {key: total * weight // total_weight for key, weight in weights.items()}
    for key in sorted(weights, key=lambda key: -(total * weights[key] % total_weight))[: total - sum(counts.values())]:
        counts[key] += 1
    return {key: count for key, count in counts.items() if count}
