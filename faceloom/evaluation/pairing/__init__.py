"""Find pairs of videos that show the same motion with a different appearance, which some models are trained on.

Start with ``runner.py``.
"""
