"""Manage pools of Ray workers: their resources, their memory limits, and the nodes and GPUs that they use.

Start with ``pool.py``.
"""
