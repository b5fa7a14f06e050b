"""Decide which footage is kept.

This package defines the statistics and the rules that compare them with thresholds, and can apply the rules again to
stored statistics with other thresholds.

Start with ``table.py``, which lists the rules. ``statistics.py`` declares the statistics, ``redecide.py`` applies the
rules to a whole ledger, and ``effects.py`` says which statistics a changed setting makes stale. ``display.py``,
``descriptions.py`` and ``reasons.py`` have the wording that users see.

- A rule's ``value`` and ``threshold`` are symbolic expressions, which ``statistic(...)``, ``setting(...)`` and the
  arithmetic in ``expressions.py`` build. They are evaluated later, for one video or for every row of a ledger. A
  statistic that was not measured is NaN there.
- The *census* is the sparse face detection that precedes tracking.
- Each *limit* of a measure becomes a rule. A *built-in* measure has a configuration section of its own. An *added* one,
  from Faceloom or from the user, is configured under ``measures.NAME``, and its *declaration* is what a dataset records
  about it.
"""
