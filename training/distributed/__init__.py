"""Start, synchronise, watch and stop the processes (ranks) of a training run."""
