"""Add data to a finished dataset, using only its shards and not the source videos.

Start with ``api.py``. ``layers/`` adds optical flow and face tokens, ``arrays/`` a user's own arrays, ``columns/``
columns of the table of samples, and ``search/`` vectors for searching. The other modules read the columns of measures.

Layers are stored as ``shards/layers.py`` describes, and columns by ``shards/side_tables/measures.py``. A build adds
columns in ``faceloom/builder/steps/transcripts.py`` and ``faceloom/builder/steps/searching.py``.
"""
