"""Find the sources in a folder, whether they are video files, archive members, playlists, numbered frames or photos.

Start with ``walk.py``, which calls the other modules in turn. They work on a ``FolderContents``, which ``contents.py``
defines. Its ``files_by_folder`` maps each folder's path to its files: ``names`` are those that no step has claimed
(plain videos stay there), ``sources`` maps name to key for the other kinds of source, and ``prefix`` is what the
folder's keys begin with. Its ``leave_out`` only reports a path to the user, and removes nothing.
"""
