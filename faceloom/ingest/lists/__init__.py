"""Read a user's table of videos: decide what each column means, which time span a row gives, and where its video is.

The project calls such a table a *video list*, or just a *list*. :mod:`faceloom.ingest.corpora.video_list` combines these
modules. Start with ``columns.py``, whose *layout* says what the columns of one list mean. It judges their values on a
*preview* of some rows (``sample.py``). Columns without another meaning become labels.

A time column holds one *part* of a segment's time span: the ``start``, the ``end``, the ``duration`` or the whole
``span``. The keys of cells that hold objects count as *nested* columns, with headings such as ``duration.start_sec``.
"""
