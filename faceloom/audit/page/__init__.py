"""The audit page: one self-contained HTML file that shows which footage was kept or rejected, and why.

It is made from the dataset's ledger. Start with ``page.py``, which writes the file. ``survey.py`` reads the ledger in
two passes, and the scripts in ``assets/`` draw the page from embedded JSON.

The page has a *gallery* of kept samples (``gallery.py``), a gallery of people (``people.py``), a card with a chart for
each rule (``rules/``), a *timeline* for some source videos (``timelines/``), and optionally *examples* with preview
videos (``examples.py``).

To decode a frame, all frames since the previous key frame must be decoded too. Their number is the frame's *preroll*. A
*budget* limits how many frames may be decoded for a page (``budget.py``).

A source is *withheld* if it may show somebody who was taken down. The page then shows no frames from its file.
"""
