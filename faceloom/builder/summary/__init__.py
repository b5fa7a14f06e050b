"""Report on a finished build: its summary, notes on the samples, and suggestions for other settings.

Start with ``summary.py``.
"""
