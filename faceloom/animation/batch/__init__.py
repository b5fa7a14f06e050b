"""Implement ``faceloom animate --batch``: animate many pairs of a portrait and a driving video on a Ray cluster.

Start with ``runner.py``. ``pairs.py`` reads the input table, ``worker.py`` animates, and ``results.py`` writes the
table of results.
"""
