"""Make the prompts of a build: captions from measurements, from ``--caption`` or from a model, plus a trigger word.

Start with ``fallback.py``. The options are stored by ``shards/side_tables/prompts.py``.
"""
