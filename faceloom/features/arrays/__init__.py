"""Add a user's own layer of arrays, a :class:`faceloom.Layer`, to a finished dataset.

Start with ``command.py``.
"""
