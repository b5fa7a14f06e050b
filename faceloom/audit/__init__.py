"""Tools that examine a curated dataset: why its clips were rejected, and what other thresholds would keep.

Start with ``explain.py``. ``page/`` writes the audit page, and ``sheets/`` draws contact sheets. ``prediction/``
predicts the effect of other settings, ``thresholds/`` calibrates them, and ``marks/`` learns them from reviewers'
judgements.
"""
