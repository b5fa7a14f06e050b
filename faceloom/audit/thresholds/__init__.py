"""The parts of ``faceloom calibrate``: propose thresholds for the filters, and fit the lip-sync model to a dataset.

Start with ``faceloom/audit/calibrate.py``, and then ``proposals.py``.
"""
