"""Arithmetic on many groups of time spans at once. Times are whole microseconds, so that neighbours meet exactly."""

import numpy as np
import numpy.typing as npt

Ints = npt.NDArray[np.int64]
Floats = npt.NDArray[np.float64]
Flags = npt.NDArray[np.bool_]

_BITS = 39
"""Each group gets its own 2^39 µs, which are six days, on one axis."""


def apportion_seconds(group: Ints, t0_s: Floats, t1_s: Floats, first: Flags, last: Flags | None = None) -> Floats:
    """The seconds of each of N spans, if every instant counts once in its ``group``.

    An instant is split equally between the spans that cover it. If some of them are ``first``, the others get nothing.
    Those of the others that are ``last`` get only what is left.
    """
    ticks, at = np.unique(np.concatenate([_on_axis(group, t0_s), _on_axis(group, t1_s)]), return_inverse=True)
    start = at[: len(group)]
    stop = at[len(group) :]
    lengths = np.diff(ticks)
    result = np.zeros(len(group))
    free = np.ones(len(lengths), bool)
    for these in (first, ~first) if last is None else (first, ~first & ~last, last):
        steps = np.bincount(start[these], minlength=len(ticks)) - np.bincount(stop[these], minlength=len(ticks))
        covering = np.cumsum(steps)[:-1]
        reached = np.append(0.0, np.cumsum(np.where(free & (covering > 0), lengths / np.maximum(covering, 1), 0)))
        result[these] = reached[stop[these]] - reached[start[these]]
        free &= covering == 0
    return np.asarray(result.round(1) / 1e6)


def subtract_spans(t0_s: Floats, t1_s: Floats, of: Ints, from_s: Floats, to_s: Floats) -> tuple[Ints, Floats, Floats]:
    """What is left of N spans without the parts ``[from_s, to_s)``, each ``of`` one of them: the span, start and end."""
    each = np.arange(len(t0_s))
    group = np.concatenate([each, of, each])
    inside = [np.clip(times, t0_s[of], t1_s[of]) for times in (from_s, to_s)]
    starts, ends = (_on_axis(group, np.concatenate([t0_s, times, t1_s])) for times in inside)
    order = np.argsort(starts, kind="stable")
    group, starts, reached = group[order], starts[order], np.maximum.accumulate(ends[order])
    at = np.flatnonzero((starts[1:] > reached[:-1]) & (group[1:] == group[:-1]))
    return group[at], reached[at] % 2**_BITS / 1e6, starts[at + 1] % 2**_BITS / 1e6


def _on_axis(group: Ints, times_s: Floats) -> Ints:
    ticks = np.rint(np.clip(times_s * 1e6, 0, 2**_BITS - 1)).astype(np.int64)
    return np.asarray((group.astype(np.int64) << _BITS) + ticks)
