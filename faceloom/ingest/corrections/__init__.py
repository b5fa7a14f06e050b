"""Make those changes to a complete dataset that need no footage: correct labels, and change which rows count.

``differences.py`` finds what has changed in the user's list of videos, and ``amendment.py`` writes the changes. The
name of an entry's person is in ``person_id``, or in ``may_show`` if it is not certain that the entry's face is theirs.
"""
