"""Declare each kind of file that a dataset consists of, and join the files into one table of samples.

Start with ``kinds.py``, which says how each kind is checked (``checks.py``), copied (``carry_over.py``) and erased
(``erasure.py``), and ``table.py``, which does the joining.
"""
