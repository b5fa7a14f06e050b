"""Start, check, synchronise, watch and stop the processes (ranks) of a training run.

Start with ``parallel.py``, which connects the ranks and distributes the model. Before a run starts, ``gpus.py``,
``nodes.py`` and ``ranks.py`` check its machines: their GPUs, their version of Faceloom, and the folders that they see.
``failure_watch.py`` and ``heartbeat.py`` end a run in which a rank fails or hangs. ``relay.py`` shows the output of a
run on Ray in the process that launched it. ``selective.py`` controls which activations a model keeps for the backward
pass.

A *replica* is a group of ranks over which FSDP shards one copy of the model. The *driver* is the process that runs
``train --ray``. A ``World`` is a process's place among the ranks, and its ``world`` is their number.
"""
