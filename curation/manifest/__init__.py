"""Define the manifest, a Parquet file that lists the videos for a run to curate, and list the footage in a folder.

Start with ``clips.py``, which reads and writes manifests. ``survey.py`` holds the *listing cache*, the folder and
archive listings of one command. ``folders/`` finds the sources in a folder, whereas ``faceloom/ingest/`` reads users'
tables and public datasets.

- A *source* is a video file, an HLS playlist, a sequence of numbered frames or a photo. Playlists and sequences are
  *composite*, because they consist of several files. In this package, a playlist's *segments* are its media files.
- A file's *key* is its path relative to the footage's root, in which an archive appears as a folder with its stem.
- In paths, ``talks.zip!`` is the root of an archive, and ``talks.zip!/a.mp4`` is a *member* of it. Its key is
  ``talks/a.mp4``.
- A *stamp* is a pair ``(size, version)`` from the storage's metadata, which shows whether a source has changed.
- An *adapter* is a function that turns a folder or a table into manifest entries.
"""
