"""The steps of a build: repair, curation, people, captions, copies, the export, the audit page and others.

``faceloom/builder/runner.py`` lists them all in order, and ``update.py`` repeats some of them after a review. Most steps
call the package of their concept, such as ``faceloom/people/``, and format the notes that a build prints.

A *lease* is a write lock on the dataset. Its *catalogue* caches the small tables of all blocks in a few files, and its
*inventory* lists the files that it must have.
"""
