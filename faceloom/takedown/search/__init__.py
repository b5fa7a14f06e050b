"""Find what a takedown must remove, also under other names and in other builds, and what remains doubtful.

Start with ``selection.py``, which chooses the ledger rows and computes the receipt's keys. ``recognition.py`` finds a
person's face tracks, and ``other_builds.py`` finds them in other builds. ``copies.py`` compares the footage of all
datasets. ``doubts.py``, ``voices.py``, ``untracked.py`` and ``gaps.py`` report what may be left.

Several datasets are searched at once, so their ledgers are concatenated (see ``read_ledger`` in ``takedown/rows.py``).
The column ``root`` holds the index of each row's dataset. The column ``dataset`` is something else: it names the corpus
or list that the footage came from. Sets of rows are boolean masks, and ``mask_same_id(ids, mask)`` expands a mask to
all rows that share an id with a row in it.

- *Namesakes* are different videos, or people, that have the same name.
- The *relations* are the results of ``faceloom copies``: ``copy_of`` is the id of a better track with the same footage,
  and tracks that may show one person share a ``person_group``.
- A face track's *name* is made of its source, start time and face box. It is the same in every build with the same
  *census* (sparse face detection).
"""
