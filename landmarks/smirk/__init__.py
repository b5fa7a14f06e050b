"""The landmark backend of SkyReels-A1's released code: SMIRK's encoder and the FLAME head model.

Start with ``backend.py``.
"""
