"""Apply the decisions of reviewers in a build.

Decisions are inherited from earlier builds and carried over to new copies of their footage, and reviewers' cuts are made.

Start with ``steps.py``. The stored decisions are defined in ``shards/decisions/``.
"""
