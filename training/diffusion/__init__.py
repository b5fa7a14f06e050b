"""The mathematics of diffusion: the noise schedule, the model's inputs and targets, the loss, and sampling.

These are in ``schedule.py``, ``conditioning.py``, ``objective.py`` and ``sampling.py``.
"""
