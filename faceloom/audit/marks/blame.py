"""Find the rule that should have caught samples which a reviewer dropped without naming a rule.

A dropped sample may be bad for any reason, and among dozens of statistics, one always fits a few drops by chance. This
module therefore runs a permutation test. It blames a limit only if its statistic separates the drops from the good
samples better than the best statistic does in nearly all random shuffles of the marks.
"""

from collections.abc import Iterator, Mapping, Sequence

import numpy as np

from faceloom.array_types import Flags, Floats
from faceloom.audit.marks.review_marks import ReviewMark
from faceloom.audit.thresholds.limits import Limit
from faceloom.audit.thresholds.proposals import MIN_CORRECTED, group_limits_by_setting

SIGNIFICANCE_LEVEL = 0.05
"""The maximum probability that a limit is blamed for drops that are unrelated to every statistic."""
_NUM_SHUFFLES = 199


def is_unexplained_drop(mark: ReviewMark) -> bool:
    """Return whether a mark is a stored decision that drops a sample without naming a rule.

    Marks from a table of reviews do not count, because the reviewer can name a rule there, in the note.
    """
    return mark.table is None and mark.lacks_rule


def find_explaining_limits(
    marks: Sequence[ReviewMark], limits: Sequence[Limit], columns: Mapping[str, Floats]
) -> Iterator[tuple[Limit, list[int]]]:
    """Yield each limit that explains some of the unexplained drops, with the indices of those marks.

    The most significant limit comes first. Its drops are then set aside, and the test is repeated with the other limits.

    Args:
        columns: The value of each statistic for each mark.
    """
    is_drop = np.array([is_unexplained_drop(mark) for mark in marks], bool)
    # Samples of one face in one shot (a track) are alike, whatever is wrong with them. So count only one dropped and
    # one good sample per track.
    mark_index_by_track = {
        (mark.row["track"], mark.review.keep): index
        for index, mark in enumerate(marks)
        if mark.row is not None and (is_drop[index] or (mark.outcome == "kept" and mark.review.keep))
    }
    is_counted = np.zeros(len(marks), bool)
    is_counted[list(mark_index_by_track.values())] = True

    # The badness is the statistic with the sign that makes larger values worse. Unknown values rank as the best. There
    # is one candidate per setting, represented by the first limit that the setting controls.
    candidates = [
        (setting_limits[0], np.nan_to_num(badness, nan=-np.inf))
        for setting_limits, _, badness in group_limits_by_setting(limits, columns)
    ]
    while candidates and (
        best_cutoff := _find_significant_cutoff(
            np.array([badness[is_counted] for _, badness in candidates]), is_drop[is_counted]
        )
    ):
        limit, badness = candidates.pop(best_cutoff[0])
        is_explained = is_drop & (badness >= best_cutoff[1])
        yield limit, np.flatnonzero(is_explained).tolist()
        is_drop = is_drop & ~is_explained
        is_counted = is_counted & ~is_explained


def _find_significant_cutoff(badness: Floats, is_dropped: Flags) -> tuple[int, float] | None:
    """Find the setting and threshold that best separate the dropped samples from the others, and test them against chance.

    Args:
        badness: The value of each of S settings for each of N samples, ``[S, N]``. Larger is worse.
        is_dropped: Marks the dropped samples, ``[N]``.

    Returns:
        The index of the setting, and the lowest badness that the threshold rejects. None if the result is not
        significant, or if there are too few drops or no good samples.
    """
    num_samples = len(is_dropped)
    num_drops = int(is_dropped.sum())
    if num_drops < MIN_CORRECTED or num_drops == num_samples:
        return None

    # Sort the samples from worst to best. Each candidate cutoff rejects the first few, and must lie between different
    # values.
    order = np.argsort(-badness, axis=1, kind="stable")
    sorted_badness = np.take_along_axis(badness, order, axis=1)
    num_rejected = np.arange(1, num_samples)
    can_separate = sorted_badness[:, :-1] > sorted_badness[:, 1:]
    chance_spread = np.sqrt(num_rejected * (num_samples - num_rejected))

    def score_cutoffs(is_drop: Flags) -> Floats:
        """Score each cutoff by how many more drops it rejects than chance would, relative to the spread of that number.

        The score is 0 if the cutoff splits equal values, or rejects too few drops in excess of good samples.
        """
        num_caught = np.cumsum(is_drop[order[:, :-1]], axis=1)

        # `2 * num_caught - num_rejected` is the rejected drops minus the rejected good samples. A new threshold must
        # correct at least `MIN_CORRECTED` samples on balance.
        is_worthwhile = can_separate & (2 * num_caught - num_rejected >= MIN_CORRECTED)
        return np.where(is_worthwhile, (num_caught - num_rejected * num_drops / num_samples) / chance_spread, 0.0)

    # Compare the best score with those of shuffled marks. The real marks count as one of the permutations.
    scores = score_cutoffs(is_dropped)
    rng = np.random.default_rng(0)
    num_as_good = 1
    best_score = scores.max()
    for _ in range(_NUM_SHUFFLES):
        num_as_good += bool(score_cutoffs(rng.permutation(is_dropped)).max() >= best_score)
        if num_as_good > SIGNIFICANCE_LEVEL * (_NUM_SHUFFLES + 1):
            return None
    setting_index, cutoff_index = np.unravel_index(np.argmax(scores), scores.shape)
    return int(setting_index), float(sorted_badness[setting_index, cutoff_index])
