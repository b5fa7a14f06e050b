"""Account for every second of the footage: how much was kept, and why the rest was not.

The same breakdown serves ``faceloom status``, SQL queries, the audit page and the summary at the end of a build.

Start with ``stretches.py``. A *stretch* is a time span with one outcome.
"""
