"""Carry out takedowns, which remove footage or a person from datasets and keep them out of later runs.

Start with ``takedown.py``: its ``find`` works out what has to be removed, and its ``take_down`` removes it. The package
``derivatives`` extends this to the exports, repacked datasets and training runs that were made from the datasets.
"""
