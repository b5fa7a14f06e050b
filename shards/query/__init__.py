"""Describe the composition of a dataset, and select its samples by quotas or by an SQL condition.

Start with ``where.py`` for conditions, and ``quota.py`` for quotas.
"""
