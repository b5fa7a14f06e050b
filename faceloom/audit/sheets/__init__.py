"""Draw the contact sheets of ``faceloom inspect``: what kept samples contain, and why other footage was rejected.

Start with ``kept_samples.py`` or ``rejected_footage.py``.
"""
