"""Cluster the faces of a dataset by identity, and give the resulting people their ids and names.

Start with ``step.py`` and ``update.py``; ``clustering/`` has the algorithm. The stored table is in
``shards/side_tables/people.py``, the build's step in ``faceloom/builder/steps/people.py``, and ``--person`` in
``faceloom/builder/person/``.
"""
