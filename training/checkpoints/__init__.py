"""Save and load the checkpoints of a training run, and prepare saved models for export.

Start with ``files.py``. ``training/export.py`` turns a checkpoint into a model folder.
"""
