"""Check the machines of a training run before it starts: their GPUs, their version of Faceloom, and the folders they see.

This package also relays the warnings of a run on Ray to the process that launched it.
"""
