"""Track what was made from a dataset, and which datasets a training run or a repack was made from.

The links are kept even if a folder in between is deleted. Takedowns, which remove somebody's footage from everything
that was made from it, rely on them. So do the warnings about outdated repacks and leaked validation data.

Start with ``registration.py``, which writes the links, and ``discovery.py``, which follows them. A dataset stores its
links through ``shards/side_tables/derivatives.py``, and ``derivative_kinds.py`` beside it declares their kinds.

- A *repack* is a dataset whose samples were copied from another. Its *originals* are that dataset and, in turn, that
  dataset's originals. The chain ends at the *build*, which was made from footage.
- A *rebuild* is a build that reuses another (``--reuse``), which is its *origin*.
- A *state* is a version of a dataset, identified by the first digits of its checksum. A dataset gets a new state when
  it changes, as when it grows or has a takedown. Its first state is its lasting ``id``. A *copy* of a dataset's folder,
  such as a backup, has the same id.
- A *derivative* is an export, a training run or a dataset that was made from a dataset. The link to it, or to an
  original, is an *entry*: a small file in the dataset's folder, read as a :class:`Derivative`.
- A *use* is the set of samples of one dataset that a run trains or validates on. A run's *lineage* lists its own uses
  and those of the runs that it started from.
"""
