"""Run work on Ray or in child processes: the engine, its worker pools, the lock on the output, progress and logs.

Start with ``engine.py``. ``nodes/`` starts and checks a cluster's nodes, ``pools/`` manages workers, ``jobs/`` holds a
command's lock and state, and ``scheduler/`` spreads a run over the nodes. ``workload.py`` decides whether a command
needs Ray, and ``executor.py`` starts its workers either way. Without Ray, each worker is a ``Child`` of ``child.py``,
as are the processes with which ``subprocesses.py`` shields a command from a crashing decoder.

- The *driver* is the process that runs a command. Its *lease* is a lock file that keeps other drivers away from the output.
- The *engine* gives work to *pools* of workers and retries it. A command's *procedure* interprets and writes the results.
- An *item* is one unit of work, such as a video or a sample. The first pool may split it into *parts*. In the engine, a
  *job* is an item or a part on its way through the pools. (In ``workload.py`` and the executors, a small or large "job"
  instead means all the work of a command.) A *block* is a group of items that are written together.
- For each job, a worker returns a small *result*, and a *payload* with the bulk data, which is passed on as a
  reference. An item is *decided* once all its parts have their final result.
- Before a node of a cluster gets work, it must pass a *check* that it has the driver's code and can see its files. A
  node that is excluded from work, for this or another fault, is *barred*.
- An *outage* is a period in which remote storage is unreachable, is busy or refuses the credentials. While a download
  makes progress, the worker sends *download reports*, so that it is not taken for hung at its deadline.
"""
