"""Chooses samples within the limits of a :class:`SampleQuota`.

The seed and a sample's id give it a place in a random order, so the order of the ledger does not matter. Caps alone take the
samples in that order while they fit. ``--take`` maximises coverage: the sum, over all categories, of the mean of
1 + 1/2 + … + 1/n over the category's values, where n samples with that value are chosen. Each further sample of a kind is
worth less, so the greedy choice is a good one. It goes through the samples in passes, and takes those whose gain reaches a
threshold that falls from pass to pass. In each pass, clearer faces come first.
"""

import hashlib
from dataclasses import dataclass

import numpy as np
import numpy.typing as npt

from faceloom.errors import UserError
from faceloom.shards._selecting.selection import QuotaAmount, SampleQuota
from faceloom.shards._selecting.traits import SampleTraits

_Mask = npt.NDArray[np.bool_]
_Numbers = npt.NDArray[np.int64]
_NEXT_THRESHOLD = 0.97
_CLEAR_STEP = 1.2
"""``clear_px`` counts in steps of this ratio. Within a step, the seed decides."""
_AT_ONCE = 1024
"""Samples whose gains are computed together. It affects only the speed."""


@dataclass
class _Limit:
    """What each sample costs, which group it is charged to, and what each group has ``left``: in samples or microseconds."""

    cost: _Numbers
    group: npt.NDArray[np.int32]
    left: _Numbers

    @classmethod
    def from_amount(
        cls, amount: QuotaAmount, seconds: npt.NDArray[np.float64], group: npt.NDArray[np.int32]
    ) -> "_Limit":
        timed = amount.unit == "s"
        cost = np.round(seconds * 1e6).astype(np.int64) if timed else np.ones(len(seconds), np.int64)
        allowed = min(round(amount.value * (1e6 if timed else 1)), int(cost.sum()))
        return cls(cost, group, np.full(group.max(initial=0) + 1, allowed, np.int64))

    def fits(self, rows: _Numbers) -> _Mask:
        return np.asarray(self.cost[rows] <= self.left[self.group[rows]])


def choose_samples(
    traits: SampleTraits, selection: SampleQuota, allowed: _Mask | None = None, before: _Mask | None = None
) -> _Mask:
    """Which samples to take: those that were chosen ``before``, and of the ``allowed`` ones as many as the limits let in.

    Raises :class:`UserError` if that is none.
    """
    before = np.zeros(len(traits), bool) if before is None else before
    candidates = np.flatnonzero(~before if allowed is None else allowed & ~before)
    candidates = _shuffled(traits, candidates, selection.seed)
    if selection.take is not None:
        steps = np.log(np.fmax(traits.clear_px[candidates], 1)) // np.log(_CLEAR_STEP)
        candidates = candidates[np.argsort(-steps, kind="stable")]
    rows = np.concatenate([np.flatnonzero(before), candidates])
    if not len(rows):
        raise UserError("the dataset has no kept clips")
    held = int(np.count_nonzero(before))
    some = traits.take(rows)
    if not held:
        selection.check_fits_one_sample(float(some.seconds.min()))
    groups = (
        (selection.max_per_person, some.categories["person"].codes),
        (selection.max_per_source, some.categories["source"].codes),
        (selection.take, np.zeros(len(some), np.int32)),
    )
    limits = [_Limit.from_amount(amount, some.seconds, group) for amount, group in groups if amount is not None]
    taken = np.arange(len(some)) < held
    if selection.take is None:
        _Choice(limits, [], 1, taken).fill()
    else:
        total = limits[-1]
        expected = max(1, int(total.left[0]) * len(some) // int(total.cost.sum()))
        # Activity stands in for an unknown expression. So the same options choose what they chose before strength existed.
        unknown = "expression" if "activity" in some.categories else None
        codes = [category.codes for name, category in some.categories.items() if name != unknown] + [some.track.codes]
        _Choice(limits, codes, expected, taken).fill()
    chosen = np.zeros(len(traits), bool)
    chosen[rows[taken]] = True
    return chosen


def _shuffled(traits: SampleTraits, rows: _Numbers, seed: int) -> _Numbers:
    ids = traits.clip_id.take(rows).to_pylist()
    keys = b"".join(hashlib.blake2b(f"{seed} {clip}".encode(), digest_size=16).digest() for clip in ids)
    return np.asarray(rows[np.argsort(np.frombuffer(keys, "S16"), kind="stable")])


class _Choice:
    """Adds samples to ``taken``. ``codes`` are their values in each category, and about ``expected`` are taken in the end."""

    def __init__(self, limits: list[_Limit], codes: list[npt.NDArray[np.int32]], expected: int, taken: _Mask) -> None:
        self._limits = limits
        self._taken = taken
        for limit in limits:
            np.subtract.at(limit.left, limit.group[taken], limit.cost[taken])
        # With these weights, all categories have the same say once their values are level.
        self._categories = [
            (of, np.bincount(of[taken], minlength=of.max() + 1) + 1.0, 1 / min(len(np.unique(of)), expected))
            for of in codes
        ]

    def fill(self) -> None:
        """Take samples until no other fits."""
        waiting = np.flatnonzero(~self._taken)
        at_most = self._gains(waiting)  # gains only fall, so an old one is a bound
        while len(waiting):
            threshold = float(at_most.max()) * _NEXT_THRESHOLD
            due = np.flatnonzero(at_most >= threshold)
            stays = np.ones(len(waiting), bool)
            for start in range(0, len(due), _AT_ONCE):
                places = due[start : start + _AT_ONCE]
                rows = waiting[places]
                self._take_rows(rows[self._fits_limits(rows) & (self._gains(rows) >= threshold)], threshold)
            rows = waiting[due]
            at_most[due], stays[due] = self._gains(rows), self._fits_limits(rows) & ~self._taken[rows]
            waiting = waiting[stays]
            at_most = at_most[stays]

    def _fits_limits(self, rows: _Numbers) -> _Mask:
        return np.asarray(np.logical_and.reduce([limit.fits(rows) for limit in self._limits]))

    def _gains(self, rows: _Numbers) -> npt.NDArray[np.float64]:
        gains = np.zeros(len(rows))
        for codes, count, weight in self._categories:
            gains += weight / count[codes[rows]]
        return gains

    def _take_rows(self, rows: _Numbers, threshold: float) -> None:
        """Take those of ``rows`` that still fit and still reach the threshold when their turn comes."""
        # Memory views, because numpy is slow with single numbers.
        limits = [(limit.cost.data, limit.group.data, limit.left.data) for limit in self._limits]
        categories = [(codes.data, count.data, weight) for codes, count, weight in self._categories]
        for row in rows.tolist():
            gain = 0.0
            for codes, count, weight in categories:
                gain += weight / count[codes[row]]
            if gain < threshold or any(cost[row] > left[group[row]] for cost, group, left in limits):
                continue
            self._taken[row] = True
            for cost, group, left in limits:
                left[group[row]] -= cost[row]
            for codes, count, _ in categories:
                count[codes[row]] += 1
