"""Validate a model on held-out samples: measure whether it uses each of its inputs, and score its videos.

Start with ``validator.py``, which ``training/stage_validator.py`` calls during training. ``leakage.py`` detects leakage
from the training data, and ``headcount.py`` decides whether a run has enough people for a verdict.

A stage's *verdict* says whether the model uses the inputs that the stage trains, such as the drawn lips. ``uses.py``
measures that by comparing the loss with and without each of them. The *driver* of a video is the sample whose landmarks
supply the motion.
"""
