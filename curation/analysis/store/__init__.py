"""Cache and encode the *stored analysis*: the results that cost decoding or a model, which later builds reuse.

Start with ``cache.py``. The files in a dataset are defined in ``shards/side_tables/analysis.py``.
"""
