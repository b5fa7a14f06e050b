"""The implementation of :func:`faceloom.open`, which gives trainers and auditors access to a dataset from Python.

Start with ``api.py`` and ``dataset.py``. ``mix/`` reads several datasets as one.
"""
