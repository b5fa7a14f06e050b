"""Read the tables of a large dataset without opening a file for each block of clips.

The *catalogue* is a cache that merges the small tables of many blocks into a few large files. Start with ``tables.py``.
This package also reads the *ledger* (the table of per-clip results), and spreads work on a dataset's files over threads
or a cluster. A build updates the catalogue in ``faceloom/builder/steps/catalogue.py``.
"""
