"""Find the footage that each row of a user's table describes, such as a table of captions or of added columns.

Start with ``lookup.py``, which finds the videos that a name means. ``faceloom/features/joins/`` goes on to their samples.

In this package, an *entry* is a row of the user's table, and its *groups* are the dataset, the folder and the person
that it states. A *label* is the name of a group in a form that can be compared. A row of the manifest is called a
*segment* here, even if it is a whole video. A video is identified by the index of its first row in the ledger, and its
*root* is the folder to which its source key is relative.
"""
