"""Vectorised arithmetic on many groups of time spans at once.

Times are converted to whole microseconds, so that adjacent spans meet exactly. Each group is shifted to its own range
of one shared integer axis, so that a single sort handles all groups.
"""

import numpy as np

from faceloom.array_types import Flags, Floats, Ints

_GROUP_BITS = 39
"""Each group gets a range of 2^39 µs on the shared axis, which is about six days."""


def apportion_seconds(
    group: Ints, t0_s: Floats, t1_s: Floats, has_priority: Flags, is_last_resort: Flags | None = None
) -> Floats:
    """Return the seconds that each of N spans gets if every instant is counted only once per group.

    An instant is split equally among the spans of the highest priority that cover it.

    Args:
        group: The group number of each span, ``[N]``.
        has_priority: Marks the spans with the highest priority, ``[N]``.
        is_last_resort: Marks those of the other spans that get only the time that no further span covers, ``[N]``.
    """
    # ``ticks`` are the sorted, distinct ends of all spans. Span ``i`` covers the intervals ``start[i]:stop[i]`` between
    # them.
    ticks, tick_indices = np.unique(
        np.concatenate([_to_shared_axis(group, t0_s), _to_shared_axis(group, t1_s)]), return_inverse=True
    )
    start = tick_indices[: len(group)]
    stop = tick_indices[len(group) :]
    lengths = np.diff(ticks)
    shares_us = np.zeros(len(group))
    is_unclaimed = np.ones(len(lengths), bool)

    # The ends of all spans split the axis into intervals. Each tier of priority shares out those that are still
    # unclaimed.
    for is_in_tier in (
        (has_priority, ~has_priority)
        if is_last_resort is None
        else (has_priority, ~has_priority & ~is_last_resort, is_last_resort)
    ):
        # Count the tier's spans over each interval, as a running sum of +1 at each start and -1 at each stop.
        coverage_changes = np.bincount(start[is_in_tier], minlength=len(ticks)) - np.bincount(
            stop[is_in_tier], minlength=len(ticks)
        )
        num_covering = np.cumsum(coverage_changes)[:-1]

        # Accumulate one span's share of each interval, so that a span's total is the difference of two entries.
        cumulative_us = np.append(
            0.0, np.cumsum(np.where(is_unclaimed & (num_covering > 0), lengths / np.maximum(num_covering, 1), 0))
        )
        shares_us[is_in_tier] = cumulative_us[stop[is_in_tier]] - cumulative_us[start[is_in_tier]]
        is_unclaimed &= num_covering == 0

    # Rounding removes the floating-point noise of the running sums.
    return np.asarray(shares_us.round(1) / 1e6)


def subtract_spans(
    t0_s: Floats, t1_s: Floats, owners: Ints, from_s: Floats, to_s: Floats
) -> tuple[Ints, Floats, Floats]:
    """Remove intervals from N spans, and return what is left of them.

    Args:
        t0_s: The start of each span, ``[N]``.
        t1_s: The end of each span, ``[N]``.
        owners: For each interval to remove, the index of the span to remove it from.
        from_s: The start of each interval to remove.
        to_s: The end of each interval to remove, exclusive.

    Returns:
        Three arrays with one entry per remaining interval: the index of its span, its start and its end.
    """
    # Add an empty interval at both ends of each span. What remains is then exactly the gaps between intervals.
    span_indices = np.arange(len(t0_s))
    group = np.concatenate([span_indices, owners, span_indices])
    clipped_times = [np.clip(times, t0_s[owners], t1_s[owners]) for times in (from_s, to_s)]
    starts, ends = (_to_shared_axis(group, np.concatenate([t0_s, times, t1_s])) for times in clipped_times)

    # In the order of their starts, a gap precedes each interval that starts after all earlier ones have ended.
    order = np.argsort(starts, kind="stable")
    group = group[order]
    starts = starts[order]
    covered_until = np.maximum.accumulate(ends[order])
    gap_indices = np.flatnonzero((starts[1:] > covered_until[:-1]) & (group[1:] == group[:-1]))

    # The remainder removes the group's shift on the shared axis.
    return (
        group[gap_indices],
        covered_until[gap_indices] % 2**_GROUP_BITS / 1e6,
        starts[gap_indices + 1] % 2**_GROUP_BITS / 1e6,
    )


def _to_shared_axis(group: Ints, times_s: Floats) -> Ints:
    """Convert times to whole microseconds, and shift them into their group's range of the shared axis."""
    ticks = np.rint(np.clip(times_s * 1e6, 0, 2**_GROUP_BITS - 1)).astype(np.int64)
    return np.asarray((group.astype(np.int64) << _GROUP_BITS) + ticks)
