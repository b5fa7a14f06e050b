"""Find pairs of videos that show the same motion with a different appearance, which some models are trained on.

Start with ``runner.py``. ``candidates.py`` reads the input table, ``worker.py`` measures one pair, and ``agreement.py``
computes its statistics.

A *candidate* is a pair of videos that may show the same motion. Its two *sides* are ``video`` and ``driving``. The
*ledger* here is the Parquet table that ``faceloom pairs`` writes, with the outcome and the statistics of each pair.
"""
