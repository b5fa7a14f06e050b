"""Extend a takedown to the exports, datasets and training runs that were made from its datasets.

A *takedown* removes footage or a person. Start with ``takedown.py``.
"""
