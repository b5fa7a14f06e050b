"""Decide which footage is kept.

A *statistic* is a number measured on a clip, and a *rule* is a filter that compares a value computed from statistics
with a threshold. This package defines both, and can apply the rules again to stored statistics with other thresholds.

Start with ``table.py``.
"""
