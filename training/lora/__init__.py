"""Fine-tuning with low-rank adapters: their layers, their files, and the base model that they belong to.

These are in ``layers.py``, ``files.py`` and ``base.py``.
"""
