"""Manage a training run: its state and status, its validation split, and the settings that may change on resuming.

Start with ``state.py``, from which ``status.py`` reports. ``split.py`` resolves the split, ``changes.py`` compares the
settings of a resumed run, and ``towers.py`` checks where the face tokens come from.
"""
