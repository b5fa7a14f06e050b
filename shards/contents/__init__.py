"""Declare each kind of file that a dataset consists of, and join the files into one table of samples.

Start with ``kinds.py``, which says how each kind is checked, copied and erased, and ``table.py``, which does the joining.
"""
