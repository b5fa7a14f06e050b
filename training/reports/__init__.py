"""Report the progress of a training run: its metrics, its display on a terminal, and its log.

Start with ``metrics.py``.
"""
