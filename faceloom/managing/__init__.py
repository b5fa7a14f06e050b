"""Two operations on finished datasets: repack their samples, and relate their face tracks.

``repack.py`` copies a dataset into new shards, and can split it through ``faceloom/splits/``. ``relations.py`` finds
*copies* (near-duplicate footage) and face tracks of the same person through ``faceloom/duplicates/``. It compares
*signatures*: stored fingerprints of a face's appearance and motion, which may include a face embedding.
"""
