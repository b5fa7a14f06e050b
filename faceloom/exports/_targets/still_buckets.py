"""The sizes at which stills are trained."""

import math
from collections.abc import Collection
from functools import partial
from itertools import product

import numpy as np

from faceloom.exports._targets.sizes import Size, area

STILL_SIDE_PX = 1024
"""A still gets at most the pixels of this square. One frame is cheap, so it may be larger than the clips."""
_ROUNDING = 0.002  # of a shape's logarithm: diffusion-pipe keeps three decimals
_ENOUGH = 0.8  # of the pixels that a still would get alone
_TRIMS = range(4)  # of each side, in multiples
_CROWDING = 0.003  # the share of pixels that a new bucket must gain for each that exists, or the shapes would run out


def choose_buckets(stills: Collection[Size], multiple: int) -> list[Size]:
    """Buckets from upright to landscape, for trainers that scale an image to the bucket of the nearest shape.

    No still is enlarged, so stills of one shape all get the size of the smallest. :func:`separate_sizes` prevents that.
    """
    if not stills:
        return []
    sizes = np.array(sorted(set(stills)))
    shapes = np.log(sizes[:, 0] / sizes[:, 1])
    areas = np.maximum(sizes, multiple).prod(axis=1)
    # diffusion-pipe tells shapes apart by three decimals.
    own = sorted({_fit(size, multiple) for size in stills}, key=lambda size: (-area(size), size))
    buckets = np.array([size for _, size in sorted({round(w / h, 3): (w, h) for w, h in own}.items())])
    while True:
        known = np.log(buckets[:, 0] / buckets[:, 1])
        borders = (known[1:] + known[:-1]) / 2
        pixels = buckets.prod(axis=1)
        nearest = np.searchsorted(borders, [shapes - _ROUNDING, shapes, shapes + _ROUNDING])
        too_large = nearest[pixels[nearest] > 1.1 * areas]
        if not too_large.size:
            return [(width, height) for width, height in buckets.tolist()]
        buckets = np.delete(buckets, too_large, axis=0)


def separate_sizes(stills: Collection[Size], multiple: int) -> dict[Size, Size]:
    """The size in which to write each still for such a trainer; empty if none would shrink another.

    Each of these sizes is a bucket, and they are trimmed until their shapes differ. The smallest choose first, because a
    trim costs them most.
    """
    alone = {size: _fit(size, multiple) for size in stills}
    buckets = choose_buckets(stills, multiple)
    if all(area(min(buckets, key=partial(_gap, size))) >= _ENOUGH * area(own) for size, own in alone.items()):
        return {}
    chosen: dict[Size, Size] = {}
    for own in sorted(set(alone.values()), key=lambda size: (area(size), size)):
        taken = set(chosen.values())
        trimmed = [(own[0] - x * multiple, own[1] - y * multiple) for x, y in product(_TRIMS, _TRIMS)]
        ranked = sorted(
            (size for size in (*trimmed, *sorted(taken)) if 0 < size[0] <= own[0] and 0 < size[1] <= own[1]),
            key=lambda size: 2 * _gap(size, own) - math.log(area(size)) + _CROWDING * len(taken) * (size not in taken),
        )
        free = (size for size in ranked if size in taken or all(_gap(size, other) > 2 * _ROUNDING for other in taken))
        chosen[own] = next(free, own)
    return {size: chosen[own] for size, own in alone.items()}


def _fit(size: Size, multiple: int) -> Size:
    scale = min(1, STILL_SIDE_PX / math.sqrt(area(size)))
    width, height = (max(1, round(side * scale) // multiple) * multiple for side in size)
    return width, height


def _gap(one: Size, other: Size) -> float:
    return abs(math.log(one[0] * other[1] / (one[1] * other[0])))
