"""Precompute what ``faceloom review`` needs to know about all samples. For a large dataset, the results are cached.

``tables.py`` computes and caches the tables, ``ranking.py`` orders the samples, and ``near_misses.py`` scores them. A
sample's *proximity* to the nearest threshold of a filter is 0 at the dataset's median, and 1 at the threshold. A sample
is *replaced* if its video was processed again or removed from its list.
"""
