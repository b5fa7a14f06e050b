"""Validate a model on held-out samples: measure whether it uses each of its inputs, and score its videos.

Start with ``validator.py``, which ``training/stage_validator.py`` calls during training. ``leakage.py`` detects leakage
from the training data, and ``headcount.py`` decides whether a run has enough people for a verdict.

``uses.py`` measures the ``uses_*`` ratios on which the verdict rests. The *driver* of a video is the sample whose
landmarks supply the motion.
"""
