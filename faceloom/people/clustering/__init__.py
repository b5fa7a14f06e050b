"""Cluster face tracks into people, by their face embeddings and other evidence.

Start with ``grouping.py``. ``evidence.py`` collects the constraints, ``groups.py`` holds the clusters, and
``linkage.py`` merges them. ``doubts.py`` then rates the result, and ``strict_split.py`` divides it further.

A cluster has the number of one of its face tracks. It is summarised by its mean embedding and its *spread*, the mean
squared distance of its face tracks from that mean. The distance between two clusters is the root mean square over all
pairs of their face tracks.
"""
