"""Plan and run the jobs that derive a new layer (a group of fields with its own tars) from every sample of a dataset.

Start with ``layer_run.py``.
"""
