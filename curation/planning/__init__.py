"""The steps of planning a curation run, which ``curation/preflight.py`` calls in order.

``checks.py`` refuses bad inputs, ``segments.py`` splits long videos, ``blocks.py`` groups them, and ``resuming.py``
compares the result with the output folder. ``hardware.py`` and ``pools.py`` fit the run to a cluster.

- The record holds a dataset's configuration, its division into blocks, and *fingerprints*: hashes of the code revision,
  settings and weights that determine each group of sample fields.
- A *revision* of a dataset processes some manifest entries again under new ids.
- A *pool* is a group of workers that do the same job. The *face pool* analyses videos, and the *flow pool* adds optical
  flow (RAFT) and face tokens (SigLIP). Measures on GPUs can have their own *measure pool*.
- The settings ``video.piece_s`` and ``video.piece_frames`` determine the length of a segment.
"""
