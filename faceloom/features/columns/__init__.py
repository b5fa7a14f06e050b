"""Implement ``faceloom measure``, which adds columns to a finished dataset's *ledger* (its table of per-clip results).

The values come from a user's table, or from running a *measure* (a plug-in that scores samples) on the stored samples.
They are stored beside the ledger, in ``measures/NAME``.

Start with ``api.py``.
"""
