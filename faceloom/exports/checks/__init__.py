"""Implement ``export-clips --check``, which predicts the problems that a trainer will have with a folder of clips.

Start with ``folder_check.py``.
"""
