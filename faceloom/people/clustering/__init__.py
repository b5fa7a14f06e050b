"""Cluster *lanes* (faces tracked through one shot) into people, by their face embeddings and other evidence.

Start with ``grouping.py``.
"""
