"""Estimate the cost of training and encoding before any weights are loaded.

Start with ``plan.py``, which gives the parameters, memory, operations and hours for ``faceloom train --plan``. For
``faceloom encode``, ``hours.py`` estimates the time, and ``surplus.py`` the samples that training would never read.
"""
