"""Save and load the checkpoints of a training run, and prepare saved models for export.

Start with ``training/checkpoint_files.py``, which describes a checkpoint, and ``store.py``, which saves and loads it.
``disk_space.py`` handles a full disk. ``training/export.py`` turns a checkpoint into a model folder.
"""
