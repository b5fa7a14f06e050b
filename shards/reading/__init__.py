"""The building blocks of :mod:`faceloom.shards.reader` and :mod:`faceloom.shards.loader`.

``files.py`` opens a local or remote dataset, ``join.py`` determines which samples a reader sees, and ``open_shard.py``
reads their fields. ``watch.py`` notices takedowns, and ``gaps.py`` tracks what they have removed.

A dataset's *checksum* is that of ``dataset.json``, and changes when videos are added or taken down. A resumed run must
keep its numbering, so it sees the dataset as it was at the checksum that it began with.
"""
