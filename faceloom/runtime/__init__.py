"""Run work on Ray or in child processes: the engine, its worker pools, the lock on the output, progress and logs.

Start with ``engine.py``. ``nodes/`` starts and checks a cluster's nodes, ``pools/`` manages workers, ``jobs/`` holds a
command's lock and state, and ``scheduler/`` spreads a run over the nodes. ``workload.py`` decides whether a job needs
Ray, and ``executor.py`` starts its workers either way.
"""
