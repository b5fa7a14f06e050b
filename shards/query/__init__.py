"""Describe the composition of a dataset, and select its samples by quotas or by an SQL condition.

Start with ``where.py`` for conditions, and ``quota.py`` for quotas. ``traits.py`` derives each sample's *traits* from
the ledger. A *category* is one such trait, such as person, pose or language, and the *composition* is how the samples'
duration is distributed over the values of each category. A *scope* says which samples a reader gets (see
``contents/table.py``).
"""
