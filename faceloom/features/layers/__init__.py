"""Implement ``faceloom add`` for optical flow and face tokens.

Start with ``command.py``. ``plan.py`` chooses the settings, and ``worker.py`` computes the fields of a sample.
"""
