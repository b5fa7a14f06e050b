"""The index: a tree of k-means cells, so that a point is compared only with those of its cell.

Two near points share a cell in only some of the trees. So the search is repeated with other seeds.
"""

from collections.abc import Iterable, Iterator

import numpy as np
from numpy.typing import NDArray

Ints = NDArray[np.int64]
Floats = NDArray[np.float32]

CELL = 1024
"""The most points in a cell. Up to this number, a search is exact."""
_POINTS_PER_TASK = 65_536
"""A task gets about so many points."""
_BRANCHES = 64
_SAMPLE = 16
"""Points per branch, from which the centres are computed."""
_STEPS = 3
_CHUNK = 8192


def iter_kmeans_cells(points: Floats, among: Ints, seed: int) -> Iterator[Ints]:
    """The rows ``among`` of ``points``, in cells of near ones. The rows of a cell may change once it is yielded."""
    random = np.random.default_rng(seed)
    waiting = [among]
    while waiting:
        rows = waiting.pop()
        if len(rows) <= CELL:
            yield rows
            continue
        centres = _centres(points, rows, random)
        branch = np.concatenate(
            [_nearest(points[rows[at : at + _CHUNK]], centres) for at in range(0, len(rows), _CHUNK)]
        )
        sizes = np.bincount(branch)
        if sizes.max() > 0.9 * len(rows):  # equal points cannot be told apart
            waiting += np.array_split(random.permutation(rows), 2)
        else:
            waiting += filter(len, np.split(rows[np.argsort(branch, kind="stable")], sizes.cumsum()[:-1]))


def bundle_for_tasks(sets: Iterable[Ints]) -> Iterator[list[Ints]]:
    """The ``sets`` of several rows, as many at a time as a task should get."""
    some = []
    rows = 0
    for each in (each for each in sets if len(each) > 1):
        some.append(each)
        if (rows := rows + len(each)) >= _POINTS_PER_TASK:
            yield some
            some = []
            rows = 0
    if some:
        yield some


def count_bundles(rows: int) -> int:
    """The most that :func:`bundle_for_tasks` makes of so many ``rows``."""
    return -(-rows // _POINTS_PER_TASK)


def _centres(points: Floats, rows: Ints, random: np.random.Generator) -> Floats:
    count = min(_BRANCHES, 2 * len(rows) // CELL + 1)
    sample = points[random.choice(rows, count * _SAMPLE, replace=False)]
    centres = sample[:count]
    for _ in range(_STEPS):
        members = (_nearest(sample, centres) == np.arange(count)[:, None]).astype(np.float32)
        sizes = members.sum(axis=1, keepdims=True)
        centres = np.where(sizes > 0, members @ sample / sizes.clip(1), centres)
    return np.asarray(centres, np.float32)


def _nearest(points: Floats, centres: Floats) -> NDArray[np.uint8]:
    scores = points @ centres.T
    scores -= np.square(centres).sum(axis=1) / 2
    return np.asarray(scores.argmax(axis=1), np.uint8)
