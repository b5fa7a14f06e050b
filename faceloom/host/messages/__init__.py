"""Format what commands print: advice, shell commands, plurals, progress and untrusted text.

Start with ``advice.py``.
"""
