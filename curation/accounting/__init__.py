"""Account for every second of the footage: how much was kept, and why the rest was not.

The same breakdown serves ``faceloom status``, SQL queries, the audit page and the summary at the end of a build.

``stretches.py`` defines a stretch, ``table.py`` converts ledger rows into a table of stretches, and
``stretch_reader.py`` does so for a whole dataset. ``account.py`` adds them up, and ``words.py`` describes them for
users.
"""
