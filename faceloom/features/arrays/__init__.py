"""Add a user's own layer of arrays, a :class:`faceloom.Layer`, to a finished dataset.

Start with ``command.py``. ``plan.py`` checks the request, ``worker.py`` calls the user's code, and ``values.py`` checks
and encodes the arrays that it returns.
"""
