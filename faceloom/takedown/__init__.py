"""Carry out takedowns, which remove footage or a person from datasets and keep them out of later runs.

Start with ``plan.py``, which works out what has to be removed (``search/``), and ``takedown.py``, which removes it
(``erasure/``). ``derivatives/`` extends this to the exports, repacked datasets and training runs that were made from
the datasets.

Each takedown leaves a *receipt* (``shards/side_tables/receipts.py``), which a build reads to keep the footage out.
"""
