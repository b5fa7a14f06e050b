"""Manage pools of workers: their resources, their memory limits, and the nodes and GPUs that they use.

Start with ``pool.py``. ``spec.py`` describes a pool, ``workers.py`` has its settings, and ``staffing.py`` sizes the
pools of an engine. An item's *source* is the remote file that a worker must download for it.
"""
