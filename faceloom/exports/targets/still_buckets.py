"""Choose the sizes at which stills are trained.

Some trainers rescale every image to the bucket with the nearest aspect ratio. This module chooses buckets that avoid
upscaling. If a small still would then force a large one with a similar aspect ratio to shrink, it also finds slightly
trimmed sizes that put the two into different buckets.
"""

import math
from collections.abc import Collection
from functools import partial
from itertools import product

import numpy as np

from faceloom.exports.targets.sizes import area
from faceloom.record_types import Size

STILL_SIDE_PX = 1024
"""A still is trained with at most as many pixels as a square of this side. One frame is cheap, so it may be larger than
the clips.
"""
_LOG_RATIO_TOLERANCE = 0.002
"""The uncertainty of the logarithm of an aspect ratio, because diffusion-pipe rounds ratios to three decimals."""
_MIN_AREA_FRACTION = 0.8
"""A shared bucket is good enough if it has this fraction of the pixels that a still would get in a bucket of its own."""
_TRIM_STEPS = range(4)
"""How much may be trimmed from the width and from the height, in units of the model's size multiple."""
_NEW_BUCKET_PENALTY = 0.003
"""The cost of a new bucket, as the fraction of pixels that it must gain for each bucket that exists already. Every
bucket needs an aspect ratio of its own, so without this cost no unused ratio would be left for the largest stills.
"""


def choose_buckets(stills: Collection[Size], multiple: int) -> list[Size]:
    """Return bucket sizes for stills, ordered from portrait to landscape.

    They are meant for trainers that rescale an image to the bucket with the nearest aspect ratio. A bucket is removed
    if it would enlarge a still's area by more than 10 %, so stills with the same aspect ratio all get the size of the
    smallest. :func:`separate_sizes` prevents that loss.

    Args:
        stills: The sizes of the stills.
        multiple: The number of pixels of which a bucket's sides must be multiples.
    """
    if not stills:
        return []
    sizes = np.array(sorted(set(stills)))
    log_ratios = np.log(sizes[:, 0] / sizes[:, 1])
    areas = np.maximum(sizes, multiple).prod(axis=1)

    # diffusion-pipe compares aspect ratios to three decimals. Of the sizes that are equal in that sense, keep the
    # smallest.
    fitted_sizes = sorted({_fit_to_max_area(size, multiple) for size in stills}, key=lambda size: (-area(size), size))
    buckets = np.array([size for _, size in sorted({round(w / h, 3): (w, h) for w, h in fitted_sizes}.items())])

    # Removing a bucket sends its stills to the neighbouring ones, so repeat until no bucket is too large for its
    # stills.
    while True:
        bucket_log_ratios = np.log(buckets[:, 0] / buckets[:, 1])
        borders = (bucket_log_ratios[1:] + bucket_log_ratios[:-1]) / 2
        bucket_areas = buckets.prod(axis=1)

        # Find each still's bucket, also with its ratio moved either way by the tolerance, `[3, N]`. A still near a
        # border may land on either side of it.
        nearest_buckets = np.searchsorted(
            borders, [log_ratios - _LOG_RATIO_TOLERANCE, log_ratios, log_ratios + _LOG_RATIO_TOLERANCE]
        )
        oversized_buckets = nearest_buckets[bucket_areas[nearest_buckets] > 1.1 * areas]
        if not oversized_buckets.size:
            return [(width, height) for width, height in buckets.tolist()]
        buckets = np.delete(buckets, oversized_buckets, axis=0)


def separate_sizes(stills: Collection[Size], multiple: int) -> dict[Size, Size]:
    """Choose the size in which to write each still, so that small stills do not force large ones into a small bucket.

    Each resulting size is a bucket, and sizes are trimmed until their aspect ratios differ. The smallest stills choose
    first, because trimming costs them the most.

    Args:
        stills: The sizes of the stills.
        multiple: The number of pixels of which a bucket's sides must be multiples.

    Returns:
        A map from each still's size to the size in which to write it. It is empty if :func:`choose_buckets` already
        gives every still enough pixels.
    """
    fitted_sizes = {size: _fit_to_max_area(size, multiple) for size in stills}
    buckets = choose_buckets(stills, multiple)
    if all(
        area(min(buckets, key=partial(_log_ratio_distance, size))) >= _MIN_AREA_FRACTION * area(fitted_size)
        for size, fitted_size in fitted_sizes.items()
    ):
        return {}

    bucket_by_fitted_size: dict[Size, Size] = {}
    for fitted_size in sorted(set(fitted_sizes.values()), key=lambda size: (area(size), size)):
        used_buckets = set(bucket_by_fitted_size.values())
        trimmed_sizes = [
            (fitted_size[0] - x * multiple, fitted_size[1] - y * multiple) for x, y in product(_TRIM_STEPS, _TRIM_STEPS)
        ]

        # Prefer a similar aspect ratio, a large area, and a bucket that exists already.
        ranked_sizes = sorted(
            (
                size
                for size in (*trimmed_sizes, *sorted(used_buckets))
                if 0 < size[0] <= fitted_size[0] and 0 < size[1] <= fitted_size[1]
            ),
            key=lambda size: (
                2 * _log_ratio_distance(size, fitted_size)
                - math.log(area(size))
                + _NEW_BUCKET_PENALTY * len(used_buckets) * (size not in used_buckets)
            ),
        )
        usable_sizes = (
            size
            for size in ranked_sizes
            if size in used_buckets
            or all(_log_ratio_distance(size, other) > 2 * _LOG_RATIO_TOLERANCE for other in used_buckets)
        )
        bucket_by_fitted_size[fitted_size] = next(usable_sizes, fitted_size)
    return {size: bucket_by_fitted_size[fitted_size] for size, fitted_size in fitted_sizes.items()}


def _fit_to_max_area(size: Size, multiple: int) -> Size:
    """Scale a size down to the pixel limit for stills, and round each side down to a multiple, but not to zero."""
    scale = min(1, STILL_SIDE_PX / math.sqrt(area(size)))
    width, height = (max(1, round(side * scale) // multiple) * multiple for side in size)
    return width, height


def _log_ratio_distance(size: Size, other_size: Size) -> float:
    """Return the absolute difference between the logarithms of two sizes' aspect ratios."""
    return abs(math.log(size[0] * other_size[1] / (size[1] * other_size[0])))
