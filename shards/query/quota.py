"""Choose samples within the limits of a :class:`SampleQuota`.

The seed and a sample's id give it a place in a random order, so the order in which the dataset lists its samples does
not matter. If there are only caps per person or per source, samples are taken in that order while they fit.

``--take`` seeks a high coverage of the *categories*, such as person, pose and language. Each value of a category
contributes 1 + 1/2 + … + 1/n, where n samples with that value are chosen. A category's total is divided by its number
of values, or by the expected number of samples if that is less, and coverage is the sum over all categories. A sample's
*gain* is the coverage that it adds. Each further sample of a kind gains less, so a greedy choice is a good one. It goes
through the samples in passes, and takes those whose gain reaches a threshold that falls from pass to pass. In each
pass, clearer faces come first.
"""

import hashlib
from dataclasses import dataclass

import numpy as np
import numpy.typing as npt

from faceloom.array_types import Flags, Ints
from faceloom.errors import UserError
from faceloom.shards.query.selection import QuotaAmount, SampleQuota
from faceloom.shards.query.traits import SampleTraits

_THRESHOLD_RATIO = 0.97
"""The threshold of a pass, as a fraction of the highest gain that may be left."""
_CLARITY_STEP_RATIO = 1.2
"""Samples are ranked by ``clear_px``, the clarity of the face, in steps of this ratio. Within a step, the seed decides."""
_SAMPLES_PER_BATCH = 1024
"""The number of samples whose gains are computed together. It affects only the speed."""


@dataclass
class _Limit:
    """A budget for each group of samples, in samples or in microseconds.

    Attributes:
        cost: What each sample costs.
        group: The group to which each sample is charged.
        left: The remaining budget of each group.
    """

    cost: Ints
    group: npt.NDArray[np.int32]
    left: Ints

    @classmethod
    def from_amount(
        cls, amount: QuotaAmount, seconds: npt.NDArray[np.float64], group: npt.NDArray[np.int32]
    ) -> "_Limit":
        """Create a limit that allows each group the same amount, from the duration and the group of each sample."""
        is_duration = amount.unit == "s"
        cost = np.round(seconds * 1e6).astype(np.int64) if is_duration else np.ones(len(seconds), np.int64)

        # A budget above the total cost is no limit, and might overflow int64.
        budget = min(round(amount.value * (1e6 if is_duration else 1)), int(cost.sum()))
        return cls(cost, group, np.full(group.max(initial=0) + 1, budget, np.int64))

    def fits(self, rows: Ints) -> Flags:
        """Return for each of the sample indices whether that sample alone still fits the budget of its group."""
        return np.asarray(self.cost[rows] <= self.left[self.group[rows]])


def choose_samples(
    traits: SampleTraits, selection: SampleQuota, allowed: Flags | None = None, before: Flags | None = None
) -> Flags:
    """Return a mask of the samples to take: those chosen earlier, and as many others as the limits permit.

    Args:
        traits: Each sample's duration, its track, and its value in each category, as an integer code.
        allowed: A mask of the samples that may be added. The default is all.
        before: A mask of the samples that were chosen earlier. They stay, and count towards the limits.

    Raises:
        UserError: If there are no samples to choose from, or if none was chosen earlier and a limit is shorter than the
            shortest sample.
    """
    before = np.zeros(len(traits), bool) if before is None else before
    candidates = np.flatnonzero(~before if allowed is None else allowed & ~before)
    candidates = _shuffle_rows(traits, candidates, selection.seed)
    if selection.take is not None:
        clarity_steps = np.log(np.fmax(traits.clear_px[candidates], 1)) // np.log(_CLARITY_STEP_RATIO)
        candidates = candidates[np.argsort(-clarity_steps, kind="stable")]

    # From here on, samples are indexed by their position in ``rows``: the earlier choices, and then the candidates in
    # order.
    rows = np.concatenate([np.flatnonzero(before), candidates])
    if not len(rows):
        raise UserError("the dataset has no samples")
    num_chosen_before = int(np.count_nonzero(before))
    candidate_traits = traits.take(rows)
    if not num_chosen_before:
        selection.check_fits_one_sample(float(candidate_traits.seconds.min()))

    # The total of ``--take`` is a limit with a single group. It comes last.
    groups = (
        (selection.max_per_person, candidate_traits.categories["person"].codes),
        (selection.max_per_source, candidate_traits.categories["source"].codes),
        (selection.take, np.zeros(len(candidate_traits), np.int32)),
    )
    limits = [
        _Limit.from_amount(amount, candidate_traits.seconds, group) for amount, group in groups if amount is not None
    ]
    is_taken = np.arange(len(candidate_traits)) < num_chosen_before
    if selection.take is None:
        # Without categories, all gains are 0, and the expected number of samples has no effect.
        _GreedyChooser(limits, [], 1, is_taken).fill()
    else:
        total_limit = limits[-1]

        # Estimate the number of samples to take, as the budget over a sample's mean cost.
        num_expected = max(1, int(total_limit.left[0]) * len(candidate_traits) // int(total_limit.cost.sum()))
        # The category `activity` exists only if some samples have no `expression_strength`. It then replaces the
        # category `expression`, which is based on that strength.
        skipped_category = "expression" if "activity" in candidate_traits.categories else None

        # Tracks count as one more category, which spreads the choice over shots.
        codes = [
            category.codes for name, category in candidate_traits.categories.items() if name != skipped_category
        ] + [candidate_traits.track.codes]
        _GreedyChooser(limits, codes, num_expected, is_taken).fill()
    is_chosen = np.zeros(len(traits), bool)
    is_chosen[rows[is_taken]] = True
    return is_chosen


def _shuffle_rows(traits: SampleTraits, rows: Ints, seed: int) -> Ints:
    """Return the sample indices in a random order that depends only on the seed and the samples' ids."""
    ids = traits.clip_id.take(rows).to_pylist()
    keys = b"".join(hashlib.blake2b(f"{seed} {sample_id}".encode(), digest_size=16).digest() for sample_id in ids)
    return np.asarray(rows[np.argsort(np.frombuffer(keys, "S16"), kind="stable")])


class _GreedyChooser:
    """The greedy search that adds samples in the order of their gain until none fits the limits.

    Args:
        limits: The budgets, which are used up in place.
        codes: For each category, the value of each sample. Without categories, samples are taken in their order.
        num_expected: Roughly how many samples will be taken in the end.
        is_taken: The mask of the chosen samples, which is updated in place.
    """

    def __init__(
        self, limits: list[_Limit], codes: list[npt.NDArray[np.int32]], num_expected: int, is_taken: Flags
    ) -> None:
        self._limits = limits
        self._is_taken = is_taken
        for limit in limits:
            np.subtract.at(limit.left, limit.group[is_taken], limit.cost[is_taken])
        # Each category has its codes, the count of each value plus one, and a weight. With these weights, all
        # categories have the same influence once their values are evenly represented.
        self._categories = [
            (
                category_codes,
                np.bincount(category_codes[is_taken], minlength=category_codes.max() + 1) + 1.0,
                1 / min(len(np.unique(category_codes)), num_expected),
            )
            for category_codes in codes
        ]

    def fill(self) -> None:
        """Take samples until no other fits."""
        waiting_rows = np.flatnonzero(~self._is_taken)
        gain_bounds = self._compute_gains(waiting_rows)  # Gains only fall, so an old gain is an upper bound.
        while len(waiting_rows):
            threshold = float(gain_bounds.max()) * _THRESHOLD_RATIO
            due_indices = np.flatnonzero(gain_bounds >= threshold)
            is_still_waiting = np.ones(len(waiting_rows), bool)
            for start in range(0, len(due_indices), _SAMPLES_PER_BATCH):
                chunk_indices = due_indices[start : start + _SAMPLES_PER_BATCH]
                rows = waiting_rows[chunk_indices]
                self._take_rows(rows[self._fits_limits(rows) & (self._compute_gains(rows) >= threshold)], threshold)

            # Update the bounds of this pass's samples, and discard those that were taken or no longer fit.
            rows = waiting_rows[due_indices]
            gain_bounds[due_indices] = self._compute_gains(rows)
            is_still_waiting[due_indices] = self._fits_limits(rows) & ~self._is_taken[rows]
            waiting_rows = waiting_rows[is_still_waiting]
            gain_bounds = gain_bounds[is_still_waiting]

    def _fits_limits(self, rows: Ints) -> Flags:
        """Return for each of the sample indices whether that sample alone still fits all limits."""
        return np.asarray(np.logical_and.reduce([limit.fits(rows) for limit in self._limits]))

    def _compute_gains(self, rows: Ints) -> npt.NDArray[np.float64]:
        """Return the coverage that each of the given samples would add if it were taken next."""
        gains = np.zeros(len(rows))
        for codes, count, weight in self._categories:
            gains += weight / count[codes[rows]]
        return gains

    def _take_rows(self, rows: Ints, threshold: float) -> None:
        """Take those of ``rows`` that still fit and still reach the threshold when their turn comes."""
        # Use memory views, because NumPy is slow with single numbers.
        limits = [(limit.cost.data, limit.group.data, limit.left.data) for limit in self._limits]
        categories = [(codes.data, count.data, weight) for codes, count, weight in self._categories]
        for row in rows.tolist():
            gain = 0.0
            for codes, count, weight in categories:
                gain += weight / count[codes[row]]
            if gain < threshold or any(cost[row] > left[group[row]] for cost, group, left in limits):
                continue
            self._is_taken[row] = True
            for cost, group, left in limits:
                left[group[row]] -= cost[row]
            for codes, count, _ in categories:
                count[codes[row]] += 1
