"""Store an embedding vector for each sample and embed phrases, so that a dataset can be searched by words and by example.

Start with ``command.py``. The model is in ``embedding.py``.
"""
