"""Read composite sources, which are videos made of several files: HLS playlists, and folders of numbered frames.

Start with ``sources.py``, which assembles such a source into one local file. ``playlists.py`` parses a playlist, and
``segments.py`` and ``concatenation.py`` join its media files, which in this package are called *segments*.
``frames.py`` joins numbered frames, whose *pattern* is a file name with ``{n}`` in place of the frame number, such as
``frame_{n}.png``. ``discovery.py`` finds both kinds in a folder.
"""
