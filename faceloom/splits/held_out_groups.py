"""Choose which groups of samples are held out for validation.

The held-out groups are drawn first, and only then are their lookalikes removed from training. That way, typical faces,
which have many lookalikes, are drawn too.
"""

import numpy as np
import scipy
from numpy.typing import NDArray

from faceloom.array_types import Ints

# The sides of a split. NO_SIDE means "used on neither side" in a result, and "not assigned" in an earlier split.
NO_SIDE, TRAINING_SIDE, HELD_OUT_SIDE = range(3)
_MAX_LOST_FRACTION = 0.5
"""The maximum fraction of the samples meant for training that is given up because they are lookalikes of held-out people.
"""


def draw_sides(
    sizes: Ints, lookalike_pairs: Ints, order: Ints, fraction: float, earlier_sides: Ints | None = None
) -> Ints:
    """Return the side of each of ``G`` groups, so that about ``fraction`` of the samples are held out.

    Lookalikes of held-out groups get ``NO_SIDE``, unless that would leave nothing for training.

    Args:
        sizes: The number of samples in each group, ``[G]``. At least two must be positive.
        lookalike_pairs: Pairs of groups that may be the same person, ``[M, 2]``.
        order: The groups in the order in which they are drawn.
        earlier_sides: The side of each group in an earlier split. A group is not moved to the opposite side, even if
            that leaves a side empty.
    """
    a, b = np.concatenate([lookalike_pairs, lookalike_pairs[:, ::-1]]).T
    lookalikes = scipy.sparse.csr_array((np.ones(len(a), np.int64), (a, b)), (len(sizes),) * 2)
    old_sides = np.full(len(sizes), NO_SIDE) if earlier_sides is None else earlier_sides

    def add_lookalikes(groups: NDArray[np.bool_]) -> NDArray[np.bool_]:
        return np.asarray(groups | (lookalikes @ groups > 0))

    # A new lookalike of somebody who was trained on may be that person, and so cannot be held out. Barred groups are
    # those that training does not get.
    is_held_out = old_sides == HELD_OUT_SIDE
    is_eligible = (old_sides == NO_SIDE) & (sizes > 0) & ~add_lookalikes(old_sides == TRAINING_SIDE)
    is_barred = add_lookalikes(is_held_out)
    target_size = fraction * sizes.sum()
    remaining_size = target_size - sizes[is_held_out].sum()
    loss_budget = _MAX_LOST_FRACTION * (sizes.sum() - target_size) - sizes[is_barred & ~is_held_out].sum()

    # Take each group that still fits into the target, if the lookalikes that training loses with it fit into the
    # budget. A group that was itself barred stops counting as lost, which lowers its cost.
    for group in order[is_eligible[order]].tolist():
        if sizes[group] > remaining_size:
            continue

        # These are the columns of the group's row in the sparse matrix, and so its lookalikes.
        neighbours = lookalikes.indices[lookalikes.indptr[group] : lookalikes.indptr[group + 1]]
        lost_sizes = sizes[neighbours[~is_barred[neighbours]]]
        # An unusual view of a main person must not remove that person from training, so no lookalike may be larger than
        # the target.
        if lost_sizes.max(initial=0) <= target_size and (
            cost := lost_sizes.sum() - sizes[group] * is_barred[group]
        ) <= max(loss_budget, 0):
            is_held_out[group] = is_barred[group] = is_barred[neighbours] = True
            remaining_size = remaining_size - sizes[group]
            loss_budget = loss_budget - cost
    if not sizes[is_held_out].any() and is_eligible.any():
        # Nothing was drawn, so hold out the eligible group that costs training the fewest samples.
        is_held_out[np.lexsort((sizes, sizes + lookalikes @ sizes, ~is_eligible))[0]] = True
    is_barred = add_lookalikes(is_held_out)
    return np.where(is_held_out, HELD_OUT_SIDE, np.where(is_barred & sizes[~is_barred].any(), NO_SIDE, TRAINING_SIDE))
