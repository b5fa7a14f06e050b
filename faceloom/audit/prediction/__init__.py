"""Predict what other settings would give, by selecting windows again from a dataset's stored analysis. No video is read.

Start with ``block.py``, which selects the windows of one block again. ``dataset.py`` does that for a whole dataset, and
``report.py`` formats the result. ``from_ledger.py`` computes what the ledger can tell without the analysis.

A *query* is one set of settings to try. Footage is *open* if the analysis has too little information to predict its
outcome. A predicted sample's *fate* is ``new``, ``same`` or ``gone``, and its ``unseen`` names the measures that have
no stored result for it. A *move* is a video whose outcome or rejecting rule changes.
"""
