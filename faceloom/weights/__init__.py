"""Find, download and verify model weights.

Start with ``models.py``, which reads the registry ``models.toml`` and fetches the *pinned* files, whose SHA-256 is
recorded there. ``hub.py`` fetches larger models from the Hugging Face hub (the *hub*), and ``own.py`` describes the
weights that ship with Faceloom in ``fitted/``.
"""
