"""Compare the listed footage with what a dataset has already curated, to find renamed, changed and missing sources.

A *source* is one video or photo. ``tables.py`` defines the tables that are compared, and a build starts the comparison
in ``faceloom/builder/sources/comparison.py``.
"""
