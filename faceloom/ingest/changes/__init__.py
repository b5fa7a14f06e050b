"""Compare the listed footage with what a dataset has already curated, to find renamed, changed and missing sources.

``tables.py`` defines the tables that are compared, and a build starts the comparison in
``faceloom/builder/sources/comparison.py``. They have one row per source, and their column ``source`` is the hash of its
name. The *listed* sources are those in this run's manifest, and the *curated* ones those in the ledger. The *last
listing* is ``sources.parquet``, which records what a build last saw of the files.

A *stamp* is a cheap hash of a file's name and storage metadata. It is null if the storage gives no version of the file.
A *checksum* covers the file's contents, starts with its size, and has the form ``VIDEO`` or ``VIDEO+AUDIO``.
``duplicate_of`` is the key of an earlier source of the same corpus that has the same bytes.
"""
