"""Find the sources in a folder, whether they are video files, archive members, playlists, numbered frames or photos.

Start with ``walk.py``.
"""
