"""Read zip, tar and Parquet files as read-only folders, without unpacking them first.

``paths.py`` has the path class, which looks a member up in the archive's index (``index.py``) and reads it with
``member_reader.py``. ``scanner.py`` builds the index with ``zips.py``, ``tars.py``, ``gzips.py`` and ``parquets.py``.

Terms of this package:

- A *member* is a file in an archive. Its path is ``ARCHIVE!/name``, where ARCHIVE is a local path or a URL.
- The *index* is the table of an archive's members, with one *entry* (``ArchiveEntry``, in ``entries.py``) for each.
- An entry's ``start`` is the offset of the member's header, ``size`` is its uncompressed size, and ``packed`` its
  stored size. ``method`` is the compression in a zip, or 0 for none.
- A ``problem`` is a message that says why a member cannot be read, or why the index of a faulty archive is incomplete.
- An archive may be split into several files, its *parts*. ``ArchiveFiles`` reads them as one range of bytes.
"""
