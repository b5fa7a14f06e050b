"""Supervise a running command: its *lease* (the lock on its output), its recorded state, its metrics and SIGTERM.

Start with ``supervision.py``.
"""
