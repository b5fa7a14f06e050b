"""Report on a finished build: its summary, notes on the samples, and suggestions for other settings.

Start with ``summary.py``.

To *reselect* is to choose windows again from the stored analysis, which predicts the samples of other settings.
``advice.py`` and ``what_if.py`` use it. ``verdict.py`` reports to scripts, and ``cache.py`` caches results in the
dataset.
"""
