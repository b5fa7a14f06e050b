"""Draw the contact sheets of ``faceloom inspect``: what kept samples contain, and why other footage was rejected.

Start with ``kept.py`` or ``rejected.py``.
"""
