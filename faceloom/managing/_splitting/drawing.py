"""Draws the groups to hold out, and only then keeps their lookalikes out of training. So typical faces are drawn, too."""

import numpy as np
import scipy
from numpy.typing import NDArray

from faceloom.managing._people.index import Ints

NO_SIDE, TRAINING_SIDE, HELD_OUT_SIDE = range(3)
_MOST_LOST = 0.5
"""Of the samples that are meant for training, at most this share is given up as lookalikes."""


def draw_sides(sizes: Ints, doubts: Ints, order: Ints, share: float, earlier: Ints | None = None) -> Ints:
    """The side of each of G groups, of which at least two have a size. About ``share`` of the ``sizes`` are :data:`HELD_OUT_SIDE`.

    ``doubts[M, 2]`` are pairs of lookalikes, and ``order`` lists the groups as they are drawn. Those that have an
    ``earlier`` side never get the other one, even if that leaves a side empty.
    """
    a, b = np.concatenate([doubts, doubts[:, ::-1]]).T
    alike = scipy.sparse.csr_array((np.ones(len(a), np.int64), (a, b)), (len(sizes),) * 2)
    was = np.full(len(sizes), NO_SIDE) if earlier is None else earlier

    def widen(groups: NDArray[np.bool_]) -> NDArray[np.bool_]:
        return np.asarray(groups | (alike @ groups > 0))

    # A new lookalike of somebody who was trained on may be that person.
    held = was == HELD_OUT_SIDE
    free = (was == NO_SIDE) & (sizes > 0) & ~widen(was == TRAINING_SIDE)
    barred = widen(held)
    wanted = share * sizes.sum()
    left = wanted - sizes[held].sum()
    spare = _MOST_LOST * (sizes.sum() - wanted) - sizes[barred & ~held].sum()
    for group in order[free[order]].tolist():
        if sizes[group] > left:
            continue
        near = alike.indices[alike.indptr[group] : alike.indptr[group + 1]]
        lost = sizes[near[~barred[near]]]
        # An odd view of a main person must not take that person out of training.
        if lost.max(initial=0) <= wanted and (cost := lost.sum() - sizes[group] * barred[group]) <= max(spare, 0):
            held[group] = barred[group] = barred[near] = True
            left = left - sizes[group]
            spare = spare - cost
    if not sizes[held].any() and free.any():
        held[np.lexsort((sizes, sizes + alike @ sizes, ~free))[0]] = True  # the one that costs training least
    barred = widen(held)
    return np.where(held, HELD_OUT_SIDE, np.where(barred & sizes[~barred].any(), NO_SIDE, TRAINING_SIDE))
