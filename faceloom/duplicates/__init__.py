"""Find *copies* (near-duplicate footage) and similar faces by comparing *signatures*, the stored fingerprints of clips.

Start with ``search.py``; ``best_copies.py`` and ``families.py`` decide which copy is kept. The stored tables are in
``shards/side_tables/signatures.py``, ``shards/side_tables/worse_copies.py`` and ``shards/side_tables/relations.py``,
and the build's step is in ``faceloom/builder/steps/copies.py``.
"""
