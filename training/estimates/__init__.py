"""Estimate the cost of training and encoding before any weights are loaded.

Start with ``plan.py``, which gives the parameters, memory, operations and hours of each stage (the *plan*) for
``faceloom train --plan``. ``fit.py`` checks that the stages fit the GPUs. For ``faceloom encode``, ``hours.py``
estimates the time, and ``surplus.py`` the samples that training would never read.

*MFU* (model FLOPs utilisation) is the fraction of the GPUs' peak rate that goes into the forward and backward pass, not
counting recomputation. A transformer block may *keep* the output of its attention, or all its activations, instead of
recomputing them. An *old* GPU is one below compute capability 8.0, which has no fused attention in bfloat16.
"""
