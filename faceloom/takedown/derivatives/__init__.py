"""Extend a takedown to the exports, datasets and training runs that were made from its datasets.

``takedown.py`` plans and carries out the whole takedown. ``faceloom/lineage/discovery.py`` locates the derivatives,
and ``reach.py`` decides which of them are cleaned.

A *derivative* is anything that was made from a dataset. Here, an *entry* is the file in the dataset's ``derivatives/``
folder that records one. These are the kinds:

- An *export* holds clips for another trainer. A *run* is a training run, and an *evaluation* holds copies of samples.
- A repack records the dataset that it was made from as its *original*. Its *held-out half* is the validation dataset
  that was split off when it was made.
- A *second cut* is a build that reuses another, and records that one as its *origin*. The origin, and whatever else was
  made from it, is *upstream* of the second cut.
- An *unfinished* entry is the folder of a repack that is being written, or whose command was killed.
"""
