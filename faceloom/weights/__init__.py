"""Find, download and verify model weights.

Start with ``models.py``, whose registry is ``models.toml``. Faceloom's own weights are in ``fitted/``.
"""
