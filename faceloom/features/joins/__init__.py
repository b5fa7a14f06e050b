"""Match the rows of a user's table, such as one of captions or of added columns, to the samples of a dataset.

Start with ``matching.py``. ``context.py`` reads what a row says about its footage besides the name, and ``spans.py``
compares times. Names are looked up by ``faceloom/ingest/joins/``, which defines the terms.
"""
