"""Distribute a run over a cluster: the driver hands out blocks of items, and an engine on each node processes them.

Start with ``scheduler.py``, which runs in the driver.
"""
