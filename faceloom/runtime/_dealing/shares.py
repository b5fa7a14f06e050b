"""Divides the workers of a run among its crews. A seat is room for one worker on a certain node."""

from collections import Counter
from collections.abc import Mapping, Sequence

from faceloom.runtime._nodes.placing import Resources
from faceloom.runtime.workers import fits

WorkerSlots = Sequence[Mapping[str, int]]
"""For each pool, the number of seats by node."""


def allocate_worker_slots(
    nodes: Mapping[str, Resources], needs: Sequence[Resources], sizes: Sequence[int]
) -> list[dict[str, int]]:
    """Spread pools of these ``sizes`` evenly over ``nodes``, as far as they fit."""
    free = {node: dict(has) for node, has in sorted(nodes.items())}
    seats = list[dict[str, int]]()
    # Back to front: the first pool must not take the CPUs beside the GPUs.
    for need, size in reversed(list(zip(needs, sizes, strict=True))):
        needed = {kind: amount for kind, amount in need.items() if amount}
        room = {node: min(fits(has.get(kind, 0.0), needed[kind]) for kind in needed) for node, has in free.items()}
        seats.insert(0, _apportion(min(size, sum(room.values())), room))
        for node, count in seats[0].items():
            for kind, amount in needed.items():
                free[node][kind] -= count * amount
    return seats


def divide_worker_slots(seats: WorkerSlots, crews: Mapping[str, WorkerSlots]) -> dict[str, WorkerSlots]:
    """The new share of each crew, by its node. ``crews`` has their present shares, which are empty for new crews.

    Each gets at least one seat of each pool, even if there are too few.
    """
    first = {home: {home: seats[0].get(home, 1)} for home in crews}
    owners = {node: home for home, share in crews.items() if share for node in share[0]}
    for node in sorted(seats[0].keys() - crews.keys(), key=lambda node: (node not in owners, node)):
        first[owners.get(node) or min(first, key=lambda home: sum(first[home].values()))][node] = seats[0][node]
    later = [_divide_later(Counter(each), first) for each in seats[1:]]
    return {home: [first[home], *(each[home] for each in later)] for home in crews}


def _divide_later(free: Counter[str], first: Mapping[str, Mapping[str, int]]) -> dict[str, dict[str, int]]:
    """Seats in proportion to those of the ``first`` pool, and on the same nodes where possible."""
    weights = {home: sum(own.values()) for home, own in first.items()}
    lacking = Counter(first.keys()) + Counter(_apportion(max(0, free.total() - len(first)), weights))
    shares: dict[str, dict[str, int]] = {home: {} for home in first}
    for choices in (first, dict.fromkeys(first, free)):
        for home, nodes in choices.items():
            for node in nodes if lacking[home] else ():
                if count := min(lacking[home], free[node]):
                    shares[home][node] = count
                    lacking[home] -= count
                    free[node] -= count
    return {home: own or {home: 1} for home, own in shares.items()}


def _apportion(total: int, weights: Mapping[str, int]) -> dict[str, int]:
    """``total`` in proportion to ``weights``, by the largest remainders. Without the keys that get nothing."""
    whole = sum(weights.values()) or 1
    counts = {key: total * weight // whole for key, weight in weights.items()}
    for key in sorted(weights, key=lambda key: -(total * weights[key] % whole))[: total - sum(counts.values())]:
        counts[key] += 1
    return {key: count for key, count in counts.items() if count}
