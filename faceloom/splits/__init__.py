"""Split a dataset into people for training and people who are held out for validation.

Start with ``split.py``. The stored table is in ``shards/side_tables/sides.py``. A split is made by a repack
(``faceloom/managing/repack.py``), a training run (``training/runs/split.py``) or an export
(``faceloom/exports/split.py``).
"""
