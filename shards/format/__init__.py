"""The core of the dataset format: the tars, and the files that list and describe them.

These are the *ledger* (the table of per-clip results), the *catalogue* (a cache that merges many small tables) and the
*inventory* (the list of other files that must exist). Start with ``writer.py``, which writes a tar.
"""
