"""Apply the decisions of reviewers in a build.

Decisions are inherited from earlier builds and carried over to new copies of their footage, and reviewers' trims are made.

Start with ``steps.py``. The stored decisions are defined in ``shards/decisions/``.

A decision refers to footage by *places*: time spans of one face in a source. A *trim* is a decision that defines a
sample's time or crop, whatever the filters say. In this package, a *segment* is any manifest entry, even a whole video.
"""
