"""Turn datasets into training batches: read the samples, compute their loss weights, and draw their random values.

Start with ``datasets.py``, which opens the data. ``prepared.py`` assembles a batch, with the weights of
``loss_weight.py`` and the *draws* of ``randomness.py``: its timesteps, its noise, and which inputs are dropped. A
sample's *position* is its index in the data plan.
"""
