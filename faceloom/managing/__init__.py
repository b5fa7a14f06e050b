"""Two operations on finished datasets: repack their samples, and relate their clips.

``repack.py`` copies a dataset into new shards, and can split it through ``faceloom/splits/``. ``relations.py`` finds
near-duplicates and clips of the same person through ``faceloom/duplicates/``.
"""
