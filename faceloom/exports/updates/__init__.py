"""Update an existing export: ``planner.py`` compares it with its dataset, and ``writer.py`` applies the difference.

``sync.py`` does both in one step, and ``actions.py`` defines the plan and its *scope*, which says which changes of the
dataset are applied. An update reads no source and extracts no clip. That is left to the *run*, the later step in
``exports/runner.py``.

A block of the export is *stale* if the dataset no longer has the block that it was extracted from, and a clip is *erased* if
the dataset no longer has its sample. A clip *borrows* its references from another sample, the *lender*, and a fragment
is *untraced* if it does not record the lenders. A clip is *bereft* if its reference or paired video may come from
footage that the dataset has lost. In tables, the column ``part`` holds the number of a sample's block.
"""
