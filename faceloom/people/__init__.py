"""Cluster the faces of a dataset by identity, and give the resulting people their ids and names.

Start with ``step.py`` and ``update.py``; ``clustering/`` has the algorithm. The stored table is in
``shards/side_tables/people.py``, the build's step in ``faceloom/builder/steps/people.py``, and ``--person`` in
``faceloom/builder/person/``.

The result, ``people.parquet``, has one row per *face track*: one face, tracked through one shot. Its column ``lane_id``
is the face track's id, ``lane`` its number within the shot, ``clip_id`` its manifest entry, and ``part`` its block.
``track`` is the id that its samples share, if it has any.

- A *source* is a video, named by the columns ``dataset`` (the corpus that it comes from) and ``source_key``.
- The *limit* is the largest distance between face embeddings within one person.
- A face track is *good* if it shows the face well enough to decide on identity, and *poor* otherwise. Its *doubts*
  (``may_be``) are the other people whom it may show.
- The *choice* is the set of people that ``--person`` has selected for exports and training. Without a choice, everybody
  is *chosen*.
- A reviewer's *decision* identifies people by *places*, the time spans and positions of their faces in the sources.
- A ledger row is *replaced* if a later run, a *revision*, has processed its entry again or removed it.
- The table is *lost* if the dataset's inventory of extra files lists it, but it is missing.
"""
