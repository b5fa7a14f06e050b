"""The parts of ``faceloom calibrate``: propose thresholds for the filters, and fit the lip-sync model to a dataset.

Start with ``faceloom/audit/calibrate.py``, and then ``proposals.py``. ``limits.py`` extracts the limits from the rules,
and ``reviews.py`` reads tables of reviews. ``calibrate_sync.py`` fits the lip-sync model.

A *cutoff* is a proposed value for a limit. The *noise* of a statistic is how much it moves on a motionless face. A
*review* is a person's verdict on an *example*, which is a sample or some rejected footage. It says whether the example
should be kept (``keep``), and which rule should otherwise reject it (``rule``).
"""
