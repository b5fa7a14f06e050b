"""Add data to a finished dataset, using only its shards and not the source videos.

Start with ``api.py``. ``layers/`` adds optical flow and face tokens, ``arrays/`` a user's own arrays, ``columns/``
columns of the table of samples, and ``search/`` vectors for searching. All of them run as ``shards/derivation/``
describes. ``joins/`` matches the rows of a user's table to the samples.

A *layer* is a group of sample fields with its own tars, one for each *block* (a numbered group of manifest entries).
The *base* is the dataset without its added layers. A *measure* computes values for each sample, and its *limits* are
thresholds on them. The values become columns of the *ledger*, the dataset's table of results. A *plug-in* is a
``Measure`` or a ``Layer``: a class that is called with each sample as a ``Window``. *Face tokens* are SigLIP's encoding
of a sample's aligned face.

The *record* of a layer or measure holds a fingerprint of everything that determines its data, so that two versions are
never mixed. A *job* is a lock file that records the state of a command. It stays if the command is interrupted, or
fails after its work has begun.

Flow and face tokens are not plug-ins, because they must have the names, bytes and fingerprints that curation gives
them, and a ``Layer`` stores only arrays of a fixed shape, under names of its own.

Layers are stored as ``shards/layers.py`` describes, and columns by ``shards/side_tables/measures.py``. A build calls
``columns/transcripts.py`` and ``search/command.py`` if its dataset has such columns, or its export needs transcripts.
"""
