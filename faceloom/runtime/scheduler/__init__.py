"""Distribute a run over a cluster: the driver hands out blocks of items, and an engine on each node processes them.

Start with ``dealer.py``, which runs in the driver.
"""
