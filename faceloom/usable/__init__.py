"""Decide which samples may be used. Every way out of a dataset asks ``find_usable_samples`` in ``samples.py``.

A dataset's own drops, people and duplicates come from ``shards/decisions/left_out.py``. The other modules here add what
one dataset's tables cannot tell: ``takedowns.py`` applies receipts, ``copies.py`` finds the footage that several
datasets share, ``excluded.py`` finds the copies of what a condition excludes, and ``held_out.py`` finds
what they share with the validation data.
"""
