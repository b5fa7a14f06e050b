"""Read and write video files for curation, animation and evaluation.

Start with ``probe.py`` and ``frame_reader.py``; ``shared_reader.py`` shares decoded frames between steps. ``files/``
reads what a file states about itself, ``audio/`` decodes its audio, ``damage/`` finds its damaged spans,
``interlacing/`` deinterlaces it, and ``playlists/`` assembles videos that consist of several files.
"""
