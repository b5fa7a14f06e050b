"""The steps of planning a curation run, which ``curation/preflight.py`` calls in order.

``checks.py`` refuses bad inputs, ``segments.py`` splits long clips, ``blocks.py`` groups them, and ``resuming.py``
compares the result with the output folder. ``hardware.py`` and ``pools.py`` fit the run to a cluster.

- The *manifest* lists the input clips. With ``video.piece_s``, long clips are split into *pieces*, which are clips of
  their own.
- A *block* is a group of consecutive clips. It is *committed* by writing its *fragment* of the *ledger*, the table of
  per-clip results.
- The *record* (``dataset.json``) holds a dataset's configuration, its division into blocks, and *fingerprints*: hashes
  of the code revision, settings and weights that determine each group of sample fields.
- A *revision* of a dataset processes some clips again under new ids. A *takedown* removes footage for good.
- The *face pool* analyses clips, and the *flow pool* runs RAFT and SigLIP. A *measure* is a plug-in that scores a
  *window*, a range of frames that can become a sample. Measures on GPUs can have their own *measure pool*.
"""
