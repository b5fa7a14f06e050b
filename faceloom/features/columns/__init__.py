"""Implement ``faceloom measure``, which adds columns to a finished dataset's ledger.

The values come from a user's table, or from running a measure on the stored samples. They are stored beside the ledger,
in ``measures/NAME``.

Start with ``api.py``. ``plan.py``, ``runner.py`` and ``worker.py`` run a measure, and ``table.py`` imports a table. In
the latter, an *entry* is a row of the user's table, and a *heading* is the name of one of its columns.
"""
