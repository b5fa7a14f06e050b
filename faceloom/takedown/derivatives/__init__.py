"""Extend a takedown to the exports, datasets and training runs that were made from its datasets.

``takedown.py`` plans and carries out the whole takedown. ``faceloom/lineage/discovery.py`` locates the derivatives,
``reach.py`` decides which of them are cleaned, and ``runs.py`` finds the removed samples that a training run has used.

A *derivative* is anything that was made from a dataset. Here, an *entry* is the file in the dataset's ``derivatives/``
folder that records one. ``shards/side_tables/derivative_kinds.py`` declares their kinds.

A *rebuild* is a build that reuses another, and records that one as its *origin*. The origin, and whatever else was made
from it, is *upstream* of the rebuild.
"""
