"""Pack the clips of a ``--for webdataset`` export into tars, and keep the tars consistent with the export's outcomes.

Start with ``packer.py``. ``volumes.py`` assigns the clips to shards, and ``tars.py`` rewrites a shard.

A *shard* is one tar, and ``shards.json`` lists them all. A *volume* is a group of consecutive blocks of the dataset,
with its own shards and its own table in ``contents/``. A row of that table, a *slot*, records a clip's shard and texts.
A slot is *settled* once the tar is known to agree with it. A clip's *loose files* are those that it has before it is
packed, and its *shape* is its frame count, height and width.

With ``--hold-out-people``, each side has its own *set* of shards, tables and ``shards.json``: the one for training is
at the top of the export, and the one for validation in a subfolder.
"""
