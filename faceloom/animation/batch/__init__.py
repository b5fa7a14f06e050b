"""Implement ``faceloom animate --batch``: animate many pairs of a portrait and a driving video on a Ray cluster.

Start with ``runner.py``.
"""
