"""Dataset adapters. Each reads a dataset in the layout that its authors publish, and yields the entries of a manifest.

Start with ``table.py``, which lists the adapters. A file's *key* is its path relative to the dataset's folder.
"""
