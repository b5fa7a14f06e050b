"""Finds the rule that should have caught clips which a reviewer dropped without naming one.

Such a clip may be bad for any reason, and among dozens of statistics one always fits a few drops. So a limit is blamed only
if it tells the drops from the good clips better than the best limit does after the marks were shuffled.
"""

from collections.abc import Iterator, Mapping, Sequence

import numpy as np
import numpy.typing as npt

from faceloom.audit._marking.marked import ReviewMark
from faceloom.audit.limits import Limit, Values
from faceloom.audit.proposals import LEAST_CORRECTED, _group_limits_by_setting

SIGNIFICANCE_LEVEL = 0.05
"""How often, at most, marks that have nothing to do with any statistic blame a limit."""
_SHUFFLES = 199

_Flags = npt.NDArray[np.bool_]


def is_unexplained_drop(mark: ReviewMark) -> bool:
    """Whether ``mark`` is the decision to drop a sample, and names no rule. In a table, the note is there to name one."""
    return mark.table is None and mark.lacks_rule


def find_explaining_limits(
    marks: Sequence[ReviewMark], limits: Sequence[Limit], columns: Mapping[str, Values]
) -> Iterator[tuple[Limit, list[int]]]:
    """Each limit that explains drops, with the positions of those ``marks``. ``columns`` have a value for each mark."""
    drops = np.array([is_unexplained_drop(mark) for mark in marks], bool)
    # Samples of one face in one shot are alike, whatever is wrong with them, so only one of them is evidence.
    tracks = {
        (mark.row["track"], mark.review.keep): at
        for at, mark in enumerate(marks)
        if mark.row is not None and (drops[at] or (mark.outcome == "kept" and mark.review.keep))
    }
    counts = np.zeros(len(marks), bool)
    counts[list(tracks.values())] = True
    settings = [
        (own[0], np.nan_to_num(worst, nan=-np.inf)) for own, _, worst in _group_limits_by_setting(limits, columns)
    ]
    while settings and (found := _best_cut(np.array([worst[counts] for _, worst in settings]), drops[counts])):
        limit, worst = settings.pop(found[0])
        beyond = drops & (worst >= found[1])
        yield limit, np.flatnonzero(beyond).tolist()
        drops = drops & ~beyond
        counts = counts & ~beyond


def _best_cut(values: Values, dropped: _Flags) -> tuple[int, float] | None:
    """A row of ``values[S, N]`` and the value from which clips are ``dropped[N]`` more often than by chance; or None."""
    clips = len(dropped)
    drops = int(dropped.sum())
    if drops < LEAST_CORRECTED or drops == clips:
        return None
    order = np.argsort(-values, axis=1, kind="stable")
    ranked = np.take_along_axis(values, order, axis=1)
    rejected = np.arange(1, clips)
    can_cut = ranked[:, :-1] > ranked[:, 1:]
    spread = np.sqrt(rejected * (clips - rejected))

    def surprise(marks: _Flags) -> Values:
        """By how much the drops beyond each cut exceed their share, in proportion to what chance does there."""
        caught = np.cumsum(marks[order[:, :-1]], axis=1)
        is_worth = can_cut & (2 * caught - rejected >= LEAST_CORRECTED)
        return np.where(is_worth, (caught - rejected * drops / clips) / spread, 0.0)

    found = surprise(dropped)
    rng = np.random.default_rng(0)
    as_good = 1
    best = found.max()
    for _ in range(_SHUFFLES):
        as_good += bool(surprise(rng.permutation(dropped)).max() >= best)
        if as_good > SIGNIFICANCE_LEVEL * (_SHUFFLES + 1):
            return None
    setting, at = np.unravel_index(np.argmax(found), found.shape)
    return int(setting), float(ranked[setting, at])
