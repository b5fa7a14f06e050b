"""Reproduce the scores of SkyReels-A1's evaluation scripts, including their quirks.

Start with ``video.py``, which scores one generated video. ``scores.py`` has the arithmetic.
"""
