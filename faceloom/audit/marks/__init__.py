"""Work with reviewers' marks: draw spot checks, import marks, and derive thresholds from them.

``review_marks.py`` matches marks to the ledger, and ``marks.py`` imports them. ``proposals.py`` and ``blame.py`` derive
thresholds. ``spot_check.py`` draws the random items of a *spot check*.

A mark comes from a table of reviews that the audit page has saved, or from the dataset's *decisions*, which are its log
of what reviewers did. A decision names a *place*, which is the time span of one face in a source video.

A :class:`ReviewMark` has the reviewer's verdict in ``review.keep``, and what the rules decided in ``outcome``. Its
``row`` is the ledger row, or None if it is about a rejected stretch. Its ``table`` is the file of reviews that it comes
from, or None for a decision.
"""
