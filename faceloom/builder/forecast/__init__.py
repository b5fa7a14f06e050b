"""Estimate the time, storage and bottleneck of a build for ``build --plan``, without curating clips or importing torch.

Start with ``plan.py``.
"""
