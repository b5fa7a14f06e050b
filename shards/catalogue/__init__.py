"""Read the tables of a large dataset without opening a file for each block.

The catalogue merges the small tables of many blocks into a few large files, called *volumes*. Start with ``tables.py``,
which reads and updates them. ``ledger_reader.py`` reads the ledger through them, ``memos.py`` keeps other results in
the same folder, and ``parallel_map.py`` spreads work on a dataset's files over threads or a cluster. A build updates
the catalogue in ``faceloom/builder/steps/catalogue.py``.
"""
