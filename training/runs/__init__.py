"""Manage a training run: its state and status, its validation split, and the settings that may change on resuming.

Start with ``state.py``.
"""
