"""Dataset adapters. Each reads a dataset in the layout that its authors publish, and yields the clips for a manifest.

A *manifest* is the Parquet file that lists the clips for a run to curate.

Start with ``table.py``, which lists the adapters.
"""
