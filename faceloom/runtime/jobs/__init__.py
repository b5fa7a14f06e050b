"""Supervise a running command: its lease, its recorded state, its metrics and SIGTERM.

Start with ``supervision.py``. ``lease.py`` acquires and renews a lease, whose file ``lease_file.py`` reads and writes, and
``state.py`` records whether a command has finished. A *job* here is a whole command, from its first step to its last.
"""
