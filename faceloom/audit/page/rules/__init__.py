"""The cards on the audit page of a build that show, for each rule, a chart, example frames and a setting to try.

``tally.py`` sums the time by each rule's value, and ``charts.py`` makes the cards. ``moments.py`` and ``pictures.py``
choose and read their frames, and ``advice.py`` suggests the setting.

A rule's *limit* is here its threshold. Its *tally* has two *sides*, the ``kept`` and the rejected (``lost``) time,
binned by the rule's value. Each side has its seconds in ``sums``, and in ``nearest`` some stretches with their ledger
rows, the one closest to the limit first. The tally's ``bins`` is None if the rule has no values to chart.
"""
