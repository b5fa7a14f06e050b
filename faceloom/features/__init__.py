"""Add data to a finished dataset, using only its shards and not the source videos.

Start with ``api.py``. ``layers/`` adds optical flow and face tokens, ``arrays/`` a user's own arrays, ``columns/``
columns of the table of samples, and ``search/`` vectors for searching. All of them run as ``shards/derivation/``
describes. A *plug-in* is a ``Measure`` or a ``Layer``: a class that is called with each sample as a ``Window``.

Flow and face tokens are not plug-ins, because they must have the names, bytes and fingerprints that curation gives
them, and a ``Layer`` stores only arrays of a fixed shape, under names of its own.

Layers are stored as ``shards/layers.py`` describes, and columns by ``shards/side_tables/measures.py``. A build adds
columns in ``faceloom/builder/steps/transcripts.py`` and ``faceloom/builder/steps/search_vectors.py``.
"""
