"""Validate a model on held-out clips: measure whether it uses each of its inputs, and score its videos.

Start with ``validator.py``, which ``training/stage_validator.py`` calls during training. This package also detects leakage
from the training data, and whether a run has enough people for a verdict.
"""
