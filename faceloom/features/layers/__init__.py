"""Implement ``faceloom add`` for optical flow and face tokens.

They are stored as *layers*, which are groups of fields with their own tars. Start with ``command.py``.
"""
