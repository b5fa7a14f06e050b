"""Start, check, synchronise, watch and stop the processes (ranks) of a training run.

Start with ``parallel.py``, which distributes the model. Before a run starts, ``gpus.py``, ``nodes.py`` and ``ranks.py``
check its machines: their GPUs, their version of Faceloom, and the folders that they see. ``relay.py`` shows the output
of a run on Ray in the process that launched it. ``selective.py`` controls which activations a model keeps for the
backward pass.
"""
