"""Distribute a run over a cluster: the driver hands out blocks of items, and an engine on each node processes them.

Start with ``scheduler.py``, which runs in the driver.

- A *node engine* (``node_engine.py``) is an actor that processes blocks on one node, its *home*. It works in *turns*,
  short calls that the driver makes and that each end with a report.
- A *seat*, or worker slot, is room for one worker of a pool on a particular node. An engine's *share* is the seats that
  it may fill, which can be on other nodes too (``worker_slots.py``).
"""
