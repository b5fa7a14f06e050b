"""Run distributed work on Ray: the engine, its worker pools, the lock on the output, progress reports and logs.

Start with ``engine.py``. ``nodes/`` starts and checks a cluster's nodes, ``pools/`` manages workers, ``jobs/`` holds a
command's lock and state, and ``scheduler/`` spreads a run over the nodes.
"""
