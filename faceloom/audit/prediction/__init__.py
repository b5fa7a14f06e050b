"""Predict what other settings would give, by selecting windows again from a dataset's stored analysis. No video is read.

Start with ``block.py``. ``from_ledger.py`` computes what the ledger, the table of per-clip results, can tell without
the analysis.
"""
