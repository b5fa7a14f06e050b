"""The model of SkyReels-A1, its parts, and the checkpoints that it is loaded from and converted to.

Start with ``model.py``.
"""
