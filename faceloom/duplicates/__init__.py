"""Find *copies* (near-duplicate footage) and similar faces, and decide which copy of some footage is kept.

Start with ``search.py``. ``copies.py`` compares the footage, and ``best_copies.py``, ``families.py`` and ``choice.py``
decide which copy is kept. The stored tables are in
``shards/side_tables/signatures.py``, ``shards/side_tables/worse_copies.py`` and
``shards/side_tables/relations.py``, and the build's step is in ``faceloom/builder/steps/copies.py``.

- A *track* is one face, tracked through one shot, which is *unsampled* if it gave no sample. Its *source* is its
  video, named by the columns ``dataset`` and ``source_key``. The column ``part`` is the number of its block.
- A track's *signature* has a hash of the face and its motion at regular times, called *looks*. There are six per second
  (``LOOKS_PER_S``).
- An *alignment* says that two tracks show the same footage, and at which offset.
- A *worse copy* is a sample that is left out of training and exports, because other samples show its footage better.
- A ledger row is *replaced* if its manifest entry was processed again or removed.
- The *catalogue* caches small tables of the blocks, in files called *volumes* that each cover many blocks.
"""
