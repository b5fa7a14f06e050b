"""Store the decisions of human reviewers, and work out which samples and still images count as a result.

Start with ``decisions.py``, which defines the stored decisions, and ``verdicts.py``, which applies them to samples.
"""
